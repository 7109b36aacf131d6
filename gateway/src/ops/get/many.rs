//! GetObjects, Holdfast's batch read: returns many objects in request order, with few queries and
//! few calls to drives.
//!
//! Keys are looked up one *window* (a bounded run of the listed keys) at a time, with one statement
//! per window. Small objects are then read together, with one call per drive. Nothing is read ahead
//! of the current window.
//!
//! An ordinary GetObject reads all other objects: those that are large, in other regions or
//! encrypted with SSE-KMS, and small objects whose first read failed. This module therefore needs
//! no retries of its own. A stale row is harmless, because blob ids are never reused and GetObject
//! looks the key up again. In a snapshot or a fork (a writable clone of a bucket), GetObject reads
//! every object.

mod memory;
mod small;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_identity::Principal;
use holdfast_metadata::identity::BucketContext;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

pub(crate) use self::memory::BatchMemory;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    BufferedObject, ChecksumMode, GetObjectInput, GetObjectOutput, GetObjectsInput,
    GetObjectsOutput, ObjectToGet, ObjectsPiece, OperationKind, ReadConditions, ResponseOverrides,
    Select,
};

use self::memory::Window;
use self::small::SmallRead;
use crate::access::{self, Object};
use crate::ops::Handler;
use crate::ops::encryption::kms_of;

/// Maximum number of concurrent GetObject reads per request.
const CONCURRENT_GETS: usize = 16;

/// Age after which the caller's permissions are reloaded. A slow client can keep a request open for
/// days.
const RIGHTS_MAX_AGE: Duration = Duration::from_secs(5);

/// A request in progress.
struct Batch {
    gateway: Handler,
    input: GetObjectsInput,
    bucket: Arc<BucketContext>,
    /// Number of objects that have been sent.
    sent: usize,
    /// Read plans for the objects that have been looked up, starting at index `sent`.
    plans: VecDeque<Plan>,
    /// The responses for the first of these objects, if they were opened ahead of their turn.
    opened: VecDeque<Result<GetObjectOutput, S3Error>>,
    window: Window,
    rights_loaded: Instant,
    has_logged_refusal: bool,
    has_logged_failure: bool,
    _list_memory: Option<OwnedSemaphorePermit>,
}

/// How one object is read.
enum Plan {
    Failed(S3Error),
    Small(Box<SmallRead>),
    /// Read with GetObject, which is expected to return `len` bytes.
    Get {
        len: u64,
    },
}

impl Plan {
    /// The plan for an object that is streamed with GetObject, and never buffered.
    const STREAM: Self = Self::Get { len: u64::MAX };

    fn memory_bytes(&self) -> u64 {
        match self {
            Self::Failed(_) => 0,
            Self::Small(read) => read.location().len,
            Self::Get { len } => *len,
        }
    }
}

impl Handler {
    pub(crate) async fn get_objects(
        &self,
        input: &GetObjectsInput,
    ) -> Result<GetObjectsOutput, S3Error> {
        let bucket = self.bucket_context(&input.bucket).await?;
        self.check_region(&bucket.bucket)?;
        if input.bucket.point().is_some() {
            let objects = input.objects.iter();
            let objects = objects.map(|it| Object::named(&input.bucket, &bucket, &it.key, None));
            access::authorize_any_listed(&self.request, objects)?;
        }
        let mut batch = Batch {
            gateway: self.clone(),
            input: input.clone(),
            bucket,
            sent: 0,
            plans: VecDeque::new(),
            opened: VecDeque::new(),
            window: Window::SMALL,
            rights_loaded: Instant::now(),
            has_logged_refusal: false,
            has_logged_failure: false,
            _list_memory: self.batch_memory.reserve_list(&input.objects)?,
        };
        // Query before the response begins, so that a metadata failure can still be returned as an
        // S3 error.
        batch.plan_window().await?;
        let pieces = stream::try_unfold(batch, |mut batch| async move {
            let piece = batch.next().await.inspect_err(|error| {
                let id = &batch.gateway.request.id;
                tracing::warn!(%id, %error, cause = ?error.cause(), sent = batch.sent, "GetObjects was aborted");
            });
            piece.map(|piece| piece.map(|piece| (piece, batch)))
        });
        Ok(pieces.boxed())
    }

    async fn get_listed(
        &self,
        bucket: &BucketName,
        object: &ObjectToGet,
    ) -> Result<GetObjectOutput, S3Error> {
        let input = GetObjectInput {
            bucket: bucket.clone(),
            key: object.key.clone(),
            version_id: None,
            select: object.range.map_or(Select::All, Select::Range),
            conditions: ReadConditions::default(),
            overrides: ResponseOverrides::default(),
            checksum_mode: ChecksumMode::Disabled,
            customer_key: None,
        };
        self.get_object(&input).boxed().await
    }

    /// Reads an object into memory. Returns `None` if it has been replaced by one of more than
    /// `max_len` bytes since the lookup.
    async fn get_buffered(
        &self,
        bucket: &BucketName,
        object: &ObjectToGet,
        max_len: u64,
    ) -> Result<Option<BufferedObject>, S3Error> {
        let output = self.get_listed(bucket, object).await?;
        if output.body_len() > max_len {
            return Ok(None);
        }
        Ok(Some(BufferedObject {
            last_modified: output.head.last_modified,
            bytes: output.body.try_collect().await?,
        }))
    }
}

impl Batch {
    async fn next(&mut self) -> Result<Option<ObjectsPiece>, S3Error> {
        if self.sent == self.input.objects.len() {
            return Ok(None);
        }
        if self.rights_loaded.elapsed() >= RIGHTS_MAX_AGE {
            self.reload_rights().boxed().await?;
        }
        if self.plans.is_empty() {
            self.plan_window().await?;
        }
        let mut free_bytes = Some(self.window.bytes);
        let fitting = self.plans.iter().take_while(|plan| {
            free_bytes =
                free_bytes.and_then(|free_bytes| free_bytes.checked_sub(plan.memory_bytes()));
            free_bytes.is_some()
        });
        let piece = match fitting.count() {
            0 => self.stream_one().await,
            count => self.buffer(count).await,
        };
        self.log_first_failure(&piece);
        Ok(Some(piece))
    }

    /// Reloads the policies that authorize the remaining keys. A caller whose access key is no
    /// longer valid continues as anonymous.
    async fn reload_rights(&mut self) -> Result<(), S3Error> {
        let (name, signer) = (&self.input.bucket, self.gateway.request.identity());
        let access_key = signer.map(|it| it.access_key_id.as_str());
        let context = self.gateway.load_context(access_key, Some(name)).await?;
        // The bucket's name may now belong to another bucket, and the access key to another user.
        let bucket = context
            .bucket
            .filter(|it| it.bucket.id == self.bucket.bucket.id);
        self.bucket = bucket.ok_or_else(|| S3Error::no_such_bucket(name))?;
        let identity = (context.caller.map(|it| Arc::clone(&it.identity)))
            .filter(|it| signer.is_some_and(|signer| signer.arn() == it.arn()));
        let request = Arc::make_mut(&mut self.gateway.request);
        request.bucket = Some(Arc::clone(&self.bucket));
        if !request.is_internal {
            request.principal = identity.map_or(Principal::Anonymous, Principal::Signed);
        }
        self.plans.clear();
        self.opened.clear();
        self.rights_loaded = Instant::now();
        Ok(())
    }

    /// Logs and counts the request's first server error, because the request's own log line shows
    /// status 200.
    fn log_first_failure(&mut self, piece: &ObjectsPiece) {
        let (ObjectsPiece::Buffered(objects), false) = (piece, self.has_logged_failure) else {
            return;
        };
        let mut errors = objects
            .iter()
            .filter_map(|(key, it)| Some((key.as_str(), it.as_ref().err()?)));
        if let Some((key, error)) = errors.find(|it| it.1.status().is_server_error()) {
            self.has_logged_failure = true;
            self.gateway.metrics.outcomes.reads.record_batch([error]);
            let (id, operation) = (&self.gateway.request.id, OperationKind::GetObjects.name());
            self.gateway
                .metrics
                .refused(operation, error.code().as_str());
            tracing::warn!(%id, key, %error, cause = ?error.cause(), "GetObjects could not read an object");
        }
    }

    /// Authorizes and looks up the next keys.
    async fn plan_window(&mut self) -> Result<(), S3Error> {
        // Release the previous window's memory first.
        self.window = Window::SMALL;
        self.window = self.gateway.batch_memory.window();
        let (gateway, bucket) = (&self.gateway, &self.input.bucket);
        let rest = &self.input.objects[self.sent..];
        let objects = &rest[..rest.len().min(self.window.keys)];
        let keys: Vec<_> = objects.iter().map(|it| it.key.as_bytes()).collect();
        let found = gateway
            .find_many_visible((bucket, &self.bucket.bucket), &keys, self.window.bytes)
            .await?;
        for object in objects {
            let request = &gateway.request;
            let listed = Object::named(bucket, &self.bucket, &object.key, None);
            let row = found.get(&object.key);
            let allowed = match row {
                // The lookup did not resolve this key. The key is left to GetObject, which
                // authorizes the version that it finds.
                None => access::authorize_listed(request, OperationKind::GetObject, listed),
                Some(None) => access::authorize_missing(request, listed),
                Some(Some(row)) => access::authorize_version(request, listed, &row.0),
            };
            if let Err(refusal) = &allowed
                && !std::mem::replace(&mut self.has_logged_refusal, true)
            {
                access::log_refused_key(request, refusal);
            }
            self.plans.push_back(match (allowed, row) {
                (Err(denied), _) => Plan::Failed(denied),
                (Ok(()), None) => Plan::STREAM,
                (Ok(()), Some(None)) => Plan::Failed(S3Error::no_such_key(&object.key)),
                (Ok(()), Some(Some(row))) => {
                    let size = row.0.size;
                    // An empty range is left to GetObject.
                    let range = object
                        .range
                        .map_or(0..size, |it| it.resolve(size).unwrap_or(0..0));
                    let len = range.end - range.start;
                    SmallRead::new(row, range)
                        .filter(|_| kms_of(&row.0.attributes).is_none())
                        .map_or(Plan::Get { len }, |it| Plan::Small(Box::new(it)))
                }
            });
        }
        Ok(())
    }

    async fn stream_one(&mut self) -> ObjectsPiece {
        let (gateway, bucket) = (&self.gateway, &self.input.bucket);
        let objects = &self.input.objects[self.sent..];
        if self.opened.is_empty() {
            // In a cache, each object of unknown size takes a round trip to the source.
            let opens_ahead =
                self.bucket.bucket.mode.is_cache() && self.window.bytes > Window::SMALL.bytes;
            let next = self.plans.iter().take(CONCURRENT_GETS).skip(1);
            let ahead = next.take_while(|it| opens_ahead && it.memory_bytes() == u64::MAX);
            let gets = objects[..=ahead.count()].iter();
            let gets = Vec::from_iter(gets.map(|it| gateway.get_listed(bucket, it)));
            self.opened = futures::future::join_all(gets).await.into();
        }
        let (object, output) = (&objects[0], self.opened.pop_front());
        let output = output.expect("the first object was opened");
        self.plans.pop_front();
        self.sent += 1;
        match output {
            Ok(output) => ObjectsPiece::Streamed(object.key.clone(), Box::new(output)),
            Err(error) => ObjectsPiece::Buffered(vec![(object.key.clone(), Err(error))]),
        }
    }

    /// Reads the next `count` objects into memory.
    async fn buffer(&mut self, count: usize) -> ObjectsPiece {
        let (gateway, bucket) = (&self.gateway, &self.input.bucket);
        let objects = &self.input.objects[self.sent..][..count];
        let plans = &self.plans.make_contiguous()[..count];
        let mut small = Vec::new();
        for plan in plans {
            if let Plan::Small(read) = plan {
                small.push(&**read);
            }
        }
        let small = gateway.read_small(&small).await;
        if let (true, Some(source)) = (self.bucket.bucket.mode.is_cache(), &gateway.import_source) {
            for object in small.iter().flatten() {
                let bytes = object.bytes.iter().map(|it| it.len() as u64).sum();
                source.count_cache_read(self.bucket.bucket.id, bytes, true);
            }
        }
        let mut small = small.into_iter();
        let (mut outcomes, mut gets) = (Vec::with_capacity(count), Vec::new());
        for (object, plan) in objects.iter().zip(plans) {
            let outcome = match plan {
                Plan::Failed(error) => Some(Err(error.clone())),
                Plan::Small(_) => small.next().flatten().map(Ok),
                Plan::Get { .. } => None,
            };
            if outcome.is_none() {
                gets.push(gateway.get_buffered(bucket, object, plan.memory_bytes()));
            }
            outcomes.push(outcome);
        }
        let fetched: Vec<_> = stream::iter(gets).buffered(CONCURRENT_GETS).collect().await;
        let mut fetched = fetched.into_iter();
        let mut read = Vec::with_capacity(count);
        for (object, outcome) in objects.iter().zip(outcomes) {
            let Some(outcome) = outcome.or_else(|| fetched.next()?.transpose()) else {
                // The object has grown. Stream it next, and read the objects after it again.
                self.plans[read.len()] = Plan::STREAM;
                break;
            };
            read.push((object.key.clone(), outcome));
        }
        self.plans.drain(..read.len());
        self.sent += read.len();
        ObjectsPiece::Buffered(read)
    }
}
