// Configurations of S3 clients for a new access key.

import { session } from "../lib/api.js";
import { quote } from "../lib/commands.js";
import { h, patch } from "../lib/dom.js";
import { copyable } from "../lib/ui.js";

/** For each client: where the text goes, and its lines. Only a personal key has a session token. */
function configurations({ access_key, secret_key, session_token }, { s3_url, region }) {
  const text = JSON.stringify;
  return {
    "aws": ["Add this to ~/.aws/config, then run aws --profile holdfast s3 ls s3://BUCKET/", [
      "[profile holdfast]",
      `endpoint_url = ${s3_url}`,
      `region = ${region}`,
      `aws_access_key_id = ${access_key}`,
      `aws_secret_access_key = ${secret_key}`,
      session_token && `aws_session_token = ${session_token}`,
      "s3 =",
      "  signature_version = s3v4",
      "  addressing_style = path",
    ]],
    "rclone": ["Add this to ~/.config/rclone/rclone.conf, then run rclone ls holdfast:BUCKET/", [
      "[holdfast]",
      "type = s3",
      "provider = Other",
      `endpoint = ${s3_url}`,
      `region = ${region}`,
      `access_key_id = ${access_key}`,
      `secret_access_key = ${secret_key}`,
      session_token && `session_token = ${session_token}`,
      "# Remove this line if the user may create buckets.",
      "no_check_bucket = true",
    ]],
    "boto3": ["Keep the secret out of version control.", [
      "import boto3",
      "from botocore.config import Config",
      "",
      "s3 = boto3.client(",
      `    "s3", ${text(region)}, endpoint_url=${text(s3_url)},`,
      `    aws_access_key_id=${text(access_key)},`,
      `    aws_secret_access_key=${text(secret_key)},`,
      session_token && `    aws_session_token=${text(session_token)},`,
      '    config=Config(signature_version="s3v4",',
      '                  s3={"addressing_style": "path"}))',
    ]],
    "Environment": ["Current AWS SDKs and the aws CLI read these variables.", [
      `export AWS_ENDPOINT_URL=${quote(s3_url)}`,
      `export AWS_REGION=${quote(region)} AWS_DEFAULT_REGION=${quote(region)}`,
      `export AWS_ACCESS_KEY_ID=${quote(access_key)}`,
      `export AWS_SECRET_ACCESS_KEY=${quote(secret_key)}`,
      session_token && `export AWS_SESSION_TOKEN=${quote(session_token)}`,
    ]],
  };
}

export function clientSetup(key) {
  const [all, box] = [
    configurations(key, session),
    h("section.command.setup", { "aria-label": "Client configuration" }),
  ];
  function show(client) {
    const [hint, lines] = all[client];
    const tab = (it) =>
      h("button", { type: "button", "aria-current": it === client && "true", onclick: () => show(it) }, it);
    patch(
      box,
      h("div.segments", Object.keys(all).map(tab)),
      copyable(lines.filter((it) => it !== undefined).join("\n"), "the configuration"),
      h("small.muted", hint),
    );
  }
  show("aws");
  return box;
}
