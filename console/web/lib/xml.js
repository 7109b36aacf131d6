// S3's XML documents. They are only read and sent, and never become part of the page.

const NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/";

export function parseXml(source) {
  return new DOMParser().parseFromString(source, "application/xml").documentElement;
}

export function serialize(element) {
  return new XMLSerializer().serializeToString(element);
}

/** All descendants with this name. */
export function all(element, tag) {
  return element ? [...element.getElementsByTagName(tag)] : [];
}

/** The text of the first descendant that a selector matches. */
export function text(element, selector) {
  return element?.querySelector(selector)?.textContent;
}

/** `element("Tag", { Key: "a" })`. An array repeats a child, and `undefined` or `""` leaves it out. */
export function element(tag, content) {
  const node = document.implementation.createDocument(NAMESPACE, tag).documentElement;
  if (typeof content !== "object") node.textContent = content;
  else {
    for (const [name, value] of Object.entries(content)) {
      const values = [value].flat().filter((it) => it !== undefined && it !== "");
      node.append(...values.map((it) => element(name, it)));
    }
  }
  return node;
}

export function xml(tag, content) {
  return serialize(element(tag, content));
}

const LISTS = new Set([
  ...["Rule", "CORSRule", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "Event", "FilterRule"],
  ...["Transition", "NoncurrentVersionTransition", "QueueConfiguration", "TopicConfiguration"],
]);
const RENAMED = { S3Key: "Key", Queue: "QueueArn", Topic: "TopicArn", CloudFunction: "LambdaFunctionArn" };

/** A bucket's configuration as the aws CLI takes it. */
export function toCliJson(node) {
  const tag = node.localName;
  if (!node.children.length && !/^Filter$|Configuration$/.test(tag)) {
    if (/Days|Seconds$|^Priority$|^Minutes$|^ObjectSize|^Newer/.test(tag)) return Number(node.textContent);
    return /^ExpiredObjectDeleteMarker$|Enabled$/.test(tag) ? node.textContent === "true" : node.textContent;
  }
  const json = {};
  for (const child of node.children) {
    const name = child.localName;
    if (name === "CloudFunctionConfiguration") (json.LambdaFunctionConfigurations ??= []).push(toCliJson(child));
    else if (LISTS.has(name) || (name === "Tag" && tag === "And")) (json[`${name}s`] ??= []).push(toCliJson(child));
    else json[RENAMED[name] ?? name] = toCliJson(child);
  }
  return json;
}
