//! `mc cp`, `mc ls` and `mc rm`.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_admin_api::units::bytes;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3_client::{Body, Error, ListRequest, Marker, Page};
use http::Method;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::aliases::{Aliases, Target};
use crate::out;
use crate::snapshots::text::printable;

const MAX_OBJECT_LEN: u64 = 5 << 30;
const READ_CHUNK_LEN: usize = 256 << 10;

enum FileOrObject {
    File(PathBuf),
    Object(Target),
}

/// Streams the pages of a listing.
fn pages<'a>(
    target: &'a Target,
    prefix: &'a str,
    is_recursive: bool,
) -> stream::BoxStream<'a, Result<Page, Error>> {
    let list = ListRequest {
        bucket: &target.bucket,
        versions: false,
        prefix,
        delimiter: (!is_recursive).then_some("/"),
        limit: 1000,
    };
    let next = move |from: Option<Marker>| async move {
        let Some(from) = from else { return Ok(None) };
        let page = target.client.list(list, &from).await?;
        let next = page.next.clone();
        Ok(Some((page, next)))
    };
    stream::try_unfold(Some(Marker::default()), next).boxed()
}

async fn is_object(target: &Target) -> anyhow::Result<bool> {
    if target.key == target.folder() {
        return Ok(false);
    }
    match target.request(Method::HEAD, &target.key).send().await {
        Err(error) if error.status() == Some(404) => Ok(false),
        head => Ok(head.map(|_| true)?),
    }
}

async fn has_objects(target: &Target) -> anyhow::Result<bool> {
    let first = pages(target, &target.folder(), true).try_next().await?;
    Ok(first.is_some_and(|it| !it.keys.is_empty()))
}

pub(super) async fn list(
    aliases: &Aliases,
    targets: &[String],
    is_recursive: bool,
) -> anyhow::Result<()> {
    let line = |ms, size, name: &str| {
        out(&format!(
            "[{}] {:>9} {}\n",
            Timestamp::from_ms(ms).iso8601(),
            bytes(size),
            printable(name)
        ))
    };
    for text in targets {
        let target = aliases.server(text)?;
        if target.bucket.is_empty() {
            for name in target.client.buckets().await? {
                out(&format!("{}/\n", printable(&name)))?;
            }
            continue;
        }
        let is_folder = has_objects(&target)
            .await
            .with_context(|| format!("can't list {text}"))?;
        let prefix = if is_folder {
            target.folder()
        } else {
            target.key.clone()
        };
        let (start, mut all) = (
            prefix.rfind('/').map_or(0, |it| it + 1),
            pages(&target, &prefix, is_recursive),
        );
        while let Some(page) = all.try_next().await? {
            for (key, listed) in &page.keys {
                listed
                    .iter()
                    .try_for_each(|it| line(it.last_modified_ms, it.size, &key[start..]))?;
            }
            page.prefixes
                .iter()
                .try_for_each(|it| out(&format!("{:36} {}\n", "", printable(&it[start..]))))?;
        }
    }
    Ok(())
}

pub(super) async fn remove(
    aliases: &Aliases,
    targets: &[String],
    is_recursive: bool,
) -> anyhow::Result<()> {
    for text in targets {
        let target = aliases.bucket(text)?;
        let delete = async |key: &str| {
            target
                .request(Method::DELETE, key)
                .send()
                .await
                .with_context(|| format!("can't delete {key}"))?;
            out(&format!(
                "Removed `{}/{}`.\n",
                target.bucket,
                printable(key)
            ))
        };
        match (is_object(&target).await?, is_recursive) {
            (true, _) => delete(&target.key).await?,
            (false, false) => {
                bail!("there is no object {text}. For a folder, add --recursive --force")
            }
            (false, true) => {}
        }
        let folder = target.folder();
        let mut all = pages(&target, &folder, true);
        while is_recursive && let Some(page) = all.try_next().await? {
            for key in page.keys.keys() {
                delete(key).await?;
            }
        }
    }
    Ok(())
}

pub(super) async fn copy(
    aliases: &Aliases,
    paths: &[String],
    is_recursive: bool,
) -> anyhow::Result<()> {
    let resolve = |text: &str| {
        anyhow::Ok(
            aliases
                .find(text)?
                .map_or_else(|| FileOrObject::File(text.into()), FileOrObject::Object),
        )
    };
    let (destination_text, sources) = paths.split_last().context("name a source and a target")?;
    let to = resolve(destination_text)?;
    let is_folder = is_recursive
        || sources.len() > 1
        || destination_text.ends_with('/')
        || to.is_folder().await?;
    for text in sources {
        let (from, name) = (resolve(text)?, text.rsplit('/').next().unwrap_or_default());
        // Otherwise a mistyped alias would be taken for a local folder, and the script would
        // succeed.
        ensure!(
            matches!(from, FileOrObject::Object(_)) || matches!(to, FileOrObject::Object(_)),
            "neither {text} nor {destination_text} begins with an alias: define one with `mc alias set NAME URL KEY SECRET`"
        );
        if !from.is_folder().await? {
            let path_in_folder = is_folder.then(|| to.join(name)).transpose()?;
            transfer(&from, path_in_folder.as_ref().unwrap_or(&to))
                .await
                .with_context(|| format!("can't copy {text}"))?;
            out(&format!("`{text}` -> `{destination_text}`\n"))?;
            continue;
        }
        ensure!(is_recursive, "{text} is a folder: add --recursive");
        let folder_name = Path::new(text).file_name().filter(|_| !name.is_empty());
        let parent = folder_name.map_or(String::new(), |it| format!("{}/", it.to_string_lossy()));
        for relative_name in from.names_below().await? {
            let copied = transfer(
                &from.join(&relative_name)?,
                &to.join(&format!("{parent}{relative_name}"))?,
            )
            .await;
            copied.with_context(|| format!("can't copy {relative_name} of {text}"))?;
            out(&format!(
                "`{}` -> `{destination_text}`\n",
                printable(&relative_name)
            ))?;
        }
    }
    Ok(())
}

impl FileOrObject {
    async fn is_folder(&self) -> anyhow::Result<bool> {
        match self {
            Self::File(path) => Ok(path.is_dir()),
            Self::Object(it) if it.bucket.is_empty() => bail!("name a bucket, as in ALIAS/BUCKET"),
            // A write-only access key may neither read nor list objects, so treat an error as "not
            // a folder".
            Self::Object(it) => Ok(it.key == it.folder()
                || !is_object(it).await.unwrap_or(true) && has_objects(it).await.unwrap_or(false)),
        }
    }

    fn join(&self, name: &str) -> anyhow::Result<Self> {
        Ok(match self {
            Self::File(path) => {
                let is_inside = Path::new(name)
                    .components()
                    .all(|it| matches!(it, Component::Normal(_)));
                ensure!(
                    is_inside,
                    "{} would be outside {}",
                    printable(name),
                    path.display()
                );
                Self::File(path.join(name))
            }
            Self::Object(it) => Self::Object(Target {
                key: it.folder() + name,
                ..it.clone()
            }),
        })
    }

    /// Lists the files or objects in a folder, recursively.
    async fn names_below(&self) -> anyhow::Result<Vec<String>> {
        let mut names = Vec::new();
        match self {
            Self::File(path) => files_below(path, "", &mut names)
                .with_context(|| format!("can't read {}", path.display()))?,
            Self::Object(target) => {
                let folder = target.folder();
                let mut all = pages(target, &folder, true);
                while let Some(page) = all.try_next().await? {
                    let keys = page.keys.into_keys().filter(|it| !it.ends_with('/'));
                    names.extend(keys.map(|it| it[folder.len()..].to_owned()));
                }
            }
        }
        Ok(names)
    }

    /// Opens the file or object. Returns its length, its content headers and user metadata, and its
    /// body.
    async fn open(&self) -> anyhow::Result<(u64, Vec<(String, String)>, Body)> {
        match self {
            Self::File(path) => {
                let file = tokio::fs::File::open(path).await?;
                let (len, content_type) = (
                    file.metadata().await?.len(),
                    mime_guess::from_path(path).first_or_octet_stream(),
                );
                let pieces = stream::try_unfold(file, |mut file| async {
                    let mut piece = Vec::with_capacity(READ_CHUNK_LEN);
                    let len = file
                        .read_buf(&mut piece)
                        .await
                        .map_err(|it| Error::connection(&it))?;
                    Ok((len > 0).then(|| (piece.into(), file)))
                });
                Ok((
                    len,
                    vec![("content-type".to_owned(), content_type.to_string())],
                    pieces.boxed(),
                ))
            }
            Self::Object(target) => {
                let response = target.request(Method::GET, &target.key).send().await?;
                let is_copied = |name: &str| {
                    name.starts_with("x-amz-meta-")
                        || [
                            "cache-control",
                            "content-disposition",
                            "content-encoding",
                            "content-type",
                        ]
                        .contains(&name)
                };
                let copied = response
                    .headers
                    .iter()
                    .filter(|it| is_copied(it.0.as_str()));
                let headers = copied
                    .map(|(name, value)| {
                        (
                            name.to_string(),
                            String::from_utf8_lossy(value.as_bytes()).into(),
                        )
                    })
                    .collect();
                Ok((
                    response
                        .number("content-length")
                        .context("the response has no length")?,
                    headers,
                    response.body,
                ))
            }
        }
    }
}

fn files_below(root: &Path, folder: &str, names: &mut Vec<String>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(root.join(folder))? {
        let entry = entry?;
        let name = format!("{folder}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            files_below(root, &format!("{name}/"), names)?;
        } else if entry.path().is_file() {
            names.push(name);
        }
    }
    Ok(())
}

async fn transfer(from: &FileOrObject, to: &FileOrObject) -> anyhow::Result<()> {
    let (len, headers, mut body) = from.open().await?;
    match to {
        FileOrObject::Object(target) => {
            ensure!(
                len <= MAX_OBJECT_LEN,
                "it is larger than 5 GiB: use the aws CLI or rclone"
            );
            target
                .request(Method::PUT, &target.key)
                .headers(headers)
                .send_body(len, body)
                .await?;
        }
        FileOrObject::File(path) => {
            let mut staged = path.clone().into_os_string();
            staged.push(".part.minio");
            tokio::fs::create_dir_all(path.parent().unwrap_or(Path::new(""))).await?;
            let mut file = tokio::fs::File::create(&staged).await?;
            while let Some(piece) = body.try_next().await? {
                file.write_all(&piece).await?;
            }
            file.flush().await?;
            tokio::fs::rename(staged, path).await?;
        }
    }
    Ok(())
}
