/** The address of the page: `#/VIEW/REST`. Views encode what they show in the rest, so that it can be linked to. */
import { computed, signal } from "@preact/signals";
import { type Bytes, fromText, fromUrl, toText, toUrl } from "./bytes";

const hash = signal(location.hash);
addEventListener("hashchange", () => {
  hash.value = location.hash;
});

const parts = computed(() => /^#\/([^/]*)\/?(.*)$/s.exec(hash.value));

export const view = computed(() => parts.value?.[1] ?? "");
export const rest = computed(() => fromUrl(parts.value?.[2] ?? ""));
export const restText = computed(() => toText(rest.value) ?? "");

export const address = (name: string, bytes: Bytes): string => `#/${name}/${toUrl(bytes)}`;
export const textAddress = (name: string, text: string): string => address(name, fromText(text));

/** Browsers refuse longer addresses: Firefox from 1 MiB on, Chromium from 2 MiB. */
export const ADDRESS_LENGTH_MAX = 1_000_000;

/** Changes the address without a new entry in the browser's history. */
export function replaceAddress(to: string): void {
  history.replaceState(null, "", to);
  hash.value = location.hash;
}
