# A user with a key and a policy, a public bucket with a website, and buckets with every other kind of setting. opentofu.py applies this.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "endpoint" { type = string }
variable "access_key" { type = string }
variable "secret_key" { type = string }

provider "aws" {
  region                  = "us-east-1"
  access_key              = var.access_key
  secret_key              = var.secret_key
  s3_use_path_style       = true
  skip_metadata_api_check = true

  endpoints {
    iam       = var.endpoint
    s3        = var.endpoint
    s3control = var.endpoint
    sts       = var.endpoint
  }
}

resource "aws_s3_bucket" "site" {
  bucket        = "site"
  force_destroy = true
  tags          = { team = "web" }
}

resource "aws_s3_bucket_ownership_controls" "site" {
  bucket = aws_s3_bucket.site.id
  rule { object_ownership = "BucketOwnerPreferred" }
}

resource "aws_s3_bucket_acl" "site" {
  bucket = aws_s3_bucket_ownership_controls.site.bucket
  acl    = "private"
}

resource "aws_s3_bucket_public_access_block" "site" {
  bucket             = aws_s3_bucket.site.id
  block_public_acls  = true
  ignore_public_acls = true
}

data "aws_iam_policy_document" "public" {
  statement {
    actions   = ["s3:GetObject"]
    resources = ["${aws_s3_bucket.site.arn}/*"]
    principals {
      type        = "*"
      identifiers = ["*"]
    }
  }
}

resource "aws_s3_bucket_policy" "site" {
  bucket = aws_s3_bucket_public_access_block.site.bucket
  policy = data.aws_iam_policy_document.public.json
}

resource "aws_s3_bucket_website_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  index_document { suffix = "index.html" }
  error_document { key = "404.html" }
  routing_rule {
    condition { key_prefix_equals = "old/" }
    redirect { replace_key_prefix_with = "new/" }
  }
}

resource "aws_s3_object" "index" {
  bucket       = aws_s3_bucket.site.id
  key          = "index.html"
  content      = "<h1>Hello</h1>"
  content_type = "text/html"
}

resource "aws_s3_bucket_cors_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  cors_rule {
    allowed_methods = ["GET", "HEAD"]
    allowed_origins = ["*"]
  }
  cors_rule {
    id              = "uploads"
    allowed_headers = ["*"]
    allowed_methods = ["PUT", "POST"]
    allowed_origins = ["https://app.example"]
    expose_headers  = ["ETag"]
    max_age_seconds = 3000
  }
}

resource "aws_s3_bucket_notification" "site" {
  bucket = aws_s3_bucket.site.id
  queue {
    queue_arn     = "arn:aws:sqs:us-east-1:100000000001:hook"
    events        = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
    filter_prefix = "uploads/"
    filter_suffix = ".jpg"
  }
}

resource "aws_s3_bucket" "data" {
  for_each            = toset(["data", "copy"])
  bucket              = each.key
  object_lock_enabled = each.key == "copy"
}

resource "aws_s3_bucket_versioning" "data" {
  for_each = aws_s3_bucket.data
  bucket   = each.value.id
  versioning_configuration {
    status     = "Enabled"
    mfa_delete = each.key == "data" ? "Disabled" : null
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "data" {
  for_each = aws_s3_bucket.data
  bucket   = each.value.id
  rule {
    bucket_key_enabled = each.key == "data" ? true : null
    apply_server_side_encryption_by_default { sse_algorithm = "AES256" }
  }
}

resource "aws_s3_bucket_object_lock_configuration" "copy" {
  bucket = aws_s3_bucket_versioning.data["copy"].bucket
  rule {
    default_retention {
      mode = "GOVERNANCE"
      days = 5
    }
  }
}

resource "aws_s3_bucket_replication_configuration" "data" {
  bucket = aws_s3_bucket_versioning.data["data"].bucket
  role   = "arn:aws:iam::100000000001:role/replication"
  rule {
    priority = 1
    status   = "Enabled"
    filter {}
    delete_marker_replication { status = "Enabled" }
    destination {
      bucket        = "arn:aws:s3:::${aws_s3_bucket_versioning.data["copy"].bucket}"
      storage_class = "STANDARD"
    }
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "data" {
  bucket = aws_s3_bucket_versioning.data["data"].bucket
  rule {
    id     = "days"
    status = "Enabled"
    filter { prefix = "logs/" }
    expiration { days = 90 }
    transition {
      days          = 30
      storage_class = "STANDARD_IA"
    }
    transition {
      days          = 60
      storage_class = "GLACIER"
    }
  }
  rule {
    id     = "markers-kept"
    status = "Enabled"
    filter {}
    expiration { expired_object_delete_marker = false }
    noncurrent_version_expiration {
      noncurrent_days           = 30
      newer_noncurrent_versions = 3
    }
  }
  rule {
    id     = "markers-removed"
    status = "Enabled"
    filter { prefix = "" }
    expiration { expired_object_delete_marker = true }
    abort_incomplete_multipart_upload { days_after_initiation = 7 }
  }
  rule {
    id     = "empty-expiration"
    status = "Disabled"
    filter {}
    expiration {}
  }
  rule {
    id     = "date"
    status = "Enabled"
    filter {
      and {
        prefix = "tmp/"
        tags   = { keep = "no", team = "web" }
      }
    }
    expiration { date = "2040-01-01T00:00:00Z" }
  }
  rule {
    id     = "size"
    status = "Enabled"
    filter { object_size_greater_than = 1000 }
    transition { storage_class = "GLACIER_IR" }
    noncurrent_version_transition {
      noncurrent_days = 0
      storage_class   = "GLACIER"
    }
  }
  rule {
    id     = "tag"
    status = "Enabled"
    filter {
      tag {
        key   = "keep"
        value = "never"
      }
    }
    expiration { days = 1 }
  }
}

resource "aws_iam_user" "deploy" {
  name          = "deploy"
  path          = "/robots/"
  force_destroy = true
  tags          = { team = "web" }
}

resource "aws_iam_access_key" "deploy" {
  user = aws_iam_user.deploy.name
}

resource "aws_iam_policy" "upload" {
  name        = "upload"
  description = "Upload pages"
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "s3:PutObject", Resource = "${aws_s3_bucket.site.arn}/*" }]
  })
}

resource "aws_iam_user_policy_attachment" "upload" {
  user       = aws_iam_user.deploy.name
  policy_arn = aws_iam_policy.upload.arn
}

resource "aws_iam_group" "listers" {
  name = "listers"
}

resource "aws_iam_group_policy" "list" {
  group = aws_iam_group.listers.name
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "s3:ListBucket", Resource = aws_s3_bucket.site.arn }]
  })
}

resource "aws_iam_user_group_membership" "deploy" {
  user   = aws_iam_user.deploy.name
  groups = [aws_iam_group.listers.name]
}

output "key" {
  value     = [aws_iam_access_key.deploy.id, aws_iam_access_key.deploy.secret]
  sensitive = true
}
