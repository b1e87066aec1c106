/** Znodes, read as a ZooKeeper client at the browser's address would read them. */
import { effect, signal } from "@preact/signals";
import { needsLogin, post, type RawExcerpt } from "./api";
import { onOtherUser } from "./cluster";

/** The credentials for ACLs. They are kept only in this page's memory, and sent with each request. */
export const login = signal<{ user: string; password: string } | undefined>(undefined);

effect(() => {
  if (needsLogin.value) {
    login.value = undefined;
  }
});

onOtherUser(() => {
  login.value = undefined;
});

export interface Stat {
  czxid: string;
  mzxid: string;
  pzxid: string;
  ctime_ms: number;
  mtime_ms: number;
  version: number;
  cversion: number;
  aversion: number;
  ephemeral_owner: string | null;
  data_length: number;
  num_children: number;
}

export interface Entry {
  path: string;
  /** Null if the ACL does not allow reading. */
  stat: Stat | null;
}

export interface Znode {
  identities: string[];
  stat: Stat;
  data: RawExcerpt | null;
  acl: { scheme: string; id: string; permissions: number }[];
  session: { timeout_ms: number; ephemerals: number } | null;
}

interface Listing {
  znodes: Entry[];
  next: string | null;
  has_skipped: boolean;
}

export const znode = (path: string) => post<Znode>("zookeeper/znode", { login: login.peek(), path });

/** The children of `path` or, with a search, its descendants that match. */
export const children = (path: string, search: string, after: string | undefined) =>
  post<Listing>("zookeeper/children", { login: login.peek(), path, search, after });

export interface Sessions {
  count: number;
  /** The first ones, by id. */
  sessions: { id: string; timeout_ms: number; ephemerals: number }[];
}

export const sessions = () => post<Sessions>("zookeeper/sessions", { login: login.peek() });

const PERMISSIONS = ["read", "write", "create", "delete", "admin"];

export const permissionNames = (bits: number): string[] => PERMISSIONS.filter((_, bit) => bits & (1 << bit));
