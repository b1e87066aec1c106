import assert from "node:assert/strict";
import { test } from "node:test";
import type { Bytes } from "../src/bytes";
import { shown } from "../src/values";

const varint = (value: number): string =>
  value < 128
    ? String.fromCharCode(value)
    : String.fromCharCode(128 | (value % 128)) + varint(Math.floor(value / 128));

/** Encodes pairs of a field's number and its value. */
const message = (...fields: [number, string | number][]): string =>
  fields
    .map(([number, value]) =>
      typeof value === "number"
        ? varint(8 * number) + varint(value)
        : varint(8 * number + 2) + varint(value.length) + value,
    )
    .join("");

const stored = (apiVersion: string, kind: string, object: string) =>
  `k8s\0${message([1, message([1, apiVersion], [2, kind])], [2, object])}` as Bytes;

const METADATA = message(
  [1, "web"],
  [2, ""],
  [8, message([1, 1_700_000_000])],
  [11, message([1, "app"], [2, "true"])],
  [17, message([1, "kubectl"])],
);

test("objects are shown as kubectl shows them", () => {
  const limits = message([1, message([1, "cpu"], [2, message([1, "500m"])])]);
  const container = message([1, "app"], [4, "one\ntwo\n"], [6, message([3, 8080])], [8, limits]);
  const volume = message([1, "cache"], [2, message([2, ""])]);
  const pod = stored("v1", "Pod", message([1, METADATA], [2, message([1, volume], [2, container], [4, 0])]));
  const expected = `apiVersion: v1
kind: Pod
metadata:
  name: web
  creationTimestamp: "2023-11-14T22:13:20Z"
  labels:
    app: "true"
spec:
  volumes:
  - name: cache
    emptyDir: {}
  containers:
  - name: app
    args:
    - |
      one
      two
    ports:
    - containerPort: 8080
    resources:
      limits:
        cpu: 500m
  terminationGracePeriodSeconds: 0`;
  assert.equal(shown(pod).text("Formatted"), expected);
});

test("fields of unknown kinds are named by their numbers", () => {
  const { text } = shown(
    stored("example.com/v1", "Widget", message([1, METADATA], [2, message([1, 7], [3, "blue"])])),
  );
  assert.match(text("Formatted"), /name: web\n.*\nfield 2:\n {2}field 1: 7\n {2}field 3: blue$/s);
});

test("damaged objects are shown as bytes", () => {
  const pod = stored("v1", "Pod", message([1, METADATA]));
  assert.equal(shown(pod.slice(0, -1) as Bytes).format, "binary");
  assert.equal(shown("k8s\0\n\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01" as Bytes).format, "binary");
  let nested = "\x08\x01";
  for (let level = 0; level < 10_000; level += 1) {
    nested = message([2, nested]);
  }
  assert.equal(shown(stored("v1", "Deep", nested)).format, "Kubernetes object");
});
