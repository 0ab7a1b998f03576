/** Requests to the REST API, on the origin that served the page. */
import { Store } from "./store";
import type { Input, Operation, QueryParameter, Refusal, RequestOption } from "./types";

export type Query = Partial<Record<QueryParameter, string | number>>;
/** The caller must name the request's message, so that the compiler checks the fields. */
type Body<Message> = NoInfer<Input<Message>>;
/** Empty ones are omitted. */
type HeaderFields = Record<string, string>;

const READ_TIMEOUT_MS = 30_000;
const OUTAGE_READS_MAX = 2;
/** The reads that describe an outage, or notice its end. */
const WATCHING_READS = /^\/1\.0(\/status|\/cluster\/members|\/auth\/identity|\/auth\/identities\/current)?(\?|$)/;
const WAIT_SLICE_S = 30;
export const OPERATION_SUCCESS = 200;

/** The warnings of the last write that had any. */
export const serverWarnings = new Store<string[]>([]);

function reportWarnings(warnings: unknown): void {
  if (Array.isArray(warnings) && warnings.length > 0) {
    serverWarnings.set(warnings.map(String));
  }
}

/** A write as its caller has made it. */
interface Sent {
  method: string;
  url: string;
  body: unknown;
}

export class ApiError extends Error {
  /** The write that has failed. */
  sent?: Sent;

  /** `status` is 0 if the server did not respond. */
  constructor(
    message: string,
    readonly status: number,
    readonly refusal?: Refusal,
  ) {
    super(refusal?.reason ?? message);
  }
}

/** Why an operation has failed, without advice for a command line. */
export function failureOf(operation: Pick<Operation, "err" | "refusal">): string {
  return operation.refusal?.reason ?? operation.err;
}

/** Options that the user has accepted for a refused write. */
export interface Amendment {
  sent: Sent;
  options: RequestOption[];
}

const amendments = new Set<Amendment>();

/** Runs `work` again, and adds the options to the writes that were refused the last time. */
export async function withAmendments(accepted: Amendment[], work: () => Promise<unknown>): Promise<void> {
  accepted.forEach((one) => amendments.add(one));
  try {
    await work();
  } finally {
    accepted.forEach((one) => amendments.delete(one));
  }
}

function isMessage(body: unknown): body is Record<string, unknown> {
  return typeof body === "object" && body !== null && !(body instanceof Blob);
}

/** Without a body of JSON, an option becomes a query parameter, which cannot be nested. */
export function canAmend({ body }: Sent, options: RequestOption[]): boolean {
  return isMessage(body) || options.every(({ field }) => !field.includes("."));
}

function withField(message: unknown, [name, ...rest]: string[], value: unknown): unknown {
  const fields = isMessage(message) ? message : {};
  return name === undefined ? value : { ...fields, [name]: withField(fields[name], rest, value) };
}

function amend({ method, url, body }: Sent): Sent {
  const own = [...amendments].filter(({ sent }) => sent.method === method && sent.url === url);
  for (const option of own.flatMap(({ options }) => options)) {
    const value = JSON.parse(option.value) as boolean | string;
    if (isMessage(body)) {
      body = withField(body, option.field.split("."), value);
    } else {
      const [path, query] = url.split("?");
      const parameters = new URLSearchParams(query);
      parameters.set(option.field, typeof value === "boolean" ? String(Number(value)) : value);
      url = `${path}?${parameters.toString()}`;
    }
  }
  return { method, url, body };
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** A template tag that percent-encodes each value as one path segment. */
export function segments(parts: TemplateStringsArray, ...values: string[]): string {
  return parts.reduce((text, part, index) => text + encodeURIComponent(values[index - 1] ?? "") + part);
}

/** Returns the URL of an API path. Empty parameters are omitted. */
export function apiUrl(path: string, query: Query = {}): string {
  const pairs = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
  const text = pairs.map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`).join("&");
  return `/1.0${path}${text ? "?" + text : ""}`;
}

export function socketUrl(url: string): string {
  return location.origin.replace(/^http/, "ws") + url;
}

export function openSocket(url: string): WebSocket {
  const socket = new WebSocket(socketUrl(url));
  socket.binaryType = "arraybuffer";
  return socket;
}

export async function request(url: string, init: RequestInit = {}): Promise<Response> {
  let response: Response;
  try {
    response = await fetch(url, { cache: "no-store", ...init });
  } catch {
    throw new ApiError("The server does not respond", 0);
  }
  if (!response.ok) {
    const envelope = (await response.json().catch(() => ({}))) as { error?: string; refusal?: Refusal };
    throw new ApiError(envelope.error ?? `HTTP status ${response.status}`, response.status, envelope.refusal);
  }
  return response;
}

interface Tagged<T> {
  value: T;
  etag: string;
  warnings: string[];
}

async function read<T>(url: string, timeoutMs: number): Promise<Tagged<T>> {
  const response = await request(url, { signal: AbortSignal.timeout(timeoutMs) });
  const { metadata: value, warnings = [] } = (await response.json()) as { metadata: T; warnings?: string[] };
  return { value, etag: response.headers.get("ETag") ?? "", warnings };
}

let readsAreLimited = false;
let openReads = 0;

/**
 * Without a leader, most reads wait for many seconds. They would take all of the browser's six connections, and the
 * member would seem dead. So further reads fail at once during an outage; screens load again when it ends.
 */
export function limitReads(isOutage: boolean): void {
  readsAreLimited = isOutage;
}

export async function getTagged<T>(url: string, timeoutMs = READ_TIMEOUT_MS): Promise<Tagged<T>> {
  if (WATCHING_READS.test(url)) {
    return read(url, timeoutMs);
  }
  if (readsAreLimited && openReads >= OUTAGE_READS_MAX) {
    throw new ApiError("This is not available during the outage.", 503);
  }
  openReads++;
  try {
    return await read(url, timeoutMs);
  } finally {
    openReads--;
  }
}

export async function get<T>(url: string, timeoutMs = READ_TIMEOUT_MS): Promise<T> {
  return (await getTagged<T>(url, timeoutMs)).value;
}

function failWrite(error: unknown, sent: Sent): never {
  throw error instanceof ApiError ? Object.assign(error, { sent }) : error;
}

async function submit<T>(sent: Sent, extra: HeaderFields = {}): Promise<[string, T]> {
  const { method, url, body } = amend(sent);
  const raw = body instanceof Blob;
  const headers = {
    "Content-Type": raw ? "application/octet-stream" : "application/json",
    ...Object.fromEntries(Object.entries(extra).filter(([, value]) => value)),
  };
  const init = { method, headers, body: raw ? body : JSON.stringify(body) };
  const response = await request(url, init).catch((error: unknown) => failWrite(error, sent));
  const envelope = (await response.json()) as { type: string; metadata: T; warnings?: string[] };
  // Forms repeat their dry run while the user types.
  if (!(body as { dry_run?: boolean } | undefined)?.dry_run) {
    reportWarnings(envelope.warnings);
  }
  return [envelope.type, envelope.metadata];
}

/** Sends a POST request, and returns its result or its operation without waiting. */
export async function post<T, Message = never>(url: string, body?: Body<Message>): Promise<T> {
  return (await submit<T>({ method: "POST", url, body: body ?? {} }))[1];
}

/** Sends a write, and waits for its operation if it starts one. Throws if either fails. */
export async function change<Message = never>(
  method: string,
  url: string,
  body?: Body<Message> | Blob,
  headers?: HeaderFields,
): Promise<Operation> {
  const sent = { method, url, body };
  const [type, first] = await submit<Operation>(sent, headers);
  let operation = first;
  while (type === "async" && operation.status_code < OPERATION_SUCCESS) {
    const response = await request(apiUrl(segments`/operations/${operation.id}/wait`, { timeout: WAIT_SLICE_S }));
    operation = ((await response.json()) as { metadata: Operation }).metadata;
  }
  if (type === "async") {
    reportWarnings(operation.metadata?.operation_warnings);
  }
  if (type === "async" && operation.status_code !== OPERATION_SUCCESS) {
    failWrite(new ApiError(operation.err || operation.status, operation.status_code, operation.refusal), sent);
  }
  return operation;
}

/** For a method that responds with a result instead of an operation. */
export async function patch<T, Message>(url: string, body: Body<Message>): Promise<T> {
  return (await submit<T>({ method: "PATCH", url, body }))[1];
}

/** Reads an object and writes it back changed. Fails if another client has changed it in between. */
export async function update<T, Message>(url: string, edit: (stored: T) => Body<Message>): Promise<Operation> {
  const { value, etag } = await getTagged<T>(url);
  return change<Message>("PUT", url, edit(value), { "If-Match": etag });
}

/** The name of the instance that an operation has created. */
export function createdInstance(operation: Operation): string {
  return operation.resources.instances?.[0]?.replace(/^.*\/|\?.*/g, "") ?? "";
}

/** Deletes the objects that a failed series of requests has created. Returns a clause about the outcome. */
export async function undoCreations(urls: string[]): Promise<string> {
  try {
    for (const url of urls) {
      await change("DELETE", url);
    }
    return "nothing was kept";
  } catch (error) {
    return `the instance or its new volumes remain: ${messageOf(error)}`;
  }
}

/** Runs `work` for each item, a few at a time, so that requests leave connections free for the rest of the page. */
export async function forEachLimited<T>(items: T[], work: (item: T) => Promise<void>): Promise<void> {
  const CONCURRENCY = 3;
  const pending = items.values();
  const worker = async (): Promise<void> => {
    for (const item of pending) {
      await work(item);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
}
