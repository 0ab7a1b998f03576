// A transport, and what it adds to each call: a request ID, retries, the client's project, and the end of an input.
import crypto from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { create, getOption, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { Route, rpc, Scope } from "./covey/v1/options_pb.js";
import { Server } from "./covey/v1/server_pb.js";
import { ErrorInfoSchema } from "./google/rpc/error_details_pb.js";

const BASE_URL = "http://covey";
const RETRY_MS = [100, 200, 400, 800, 1600, 3200];
const REQUEST_ID_MS = 540000; // the cluster remembers a request ID for ten minutes
const WAIT_INSTANCE_SECONDS = 300; // without timeoutSeconds

// Sends each call once, as it is.
export const openPlainTransport = (sessionManager) => createGrpcTransport({ baseUrl: BASE_URL, sessionManager });

// The local socket has no `members`.
export function openTransport(sessionManager, members) {
  const open = (...interceptors) => createGrpcTransport({ baseUrl: BASE_URL, sessionManager, interceptors });
  const server = createClient(Server, open(retry(members), reportLoss));
  return open(nameProject(members), retry(members, server), markEnd, checkAfterLoss(members), reportLoss);
}

// The session manager needs its socket at once. It therefore fails without one, and is asked again after `dial`.
export async function openSessions(dial) {
  const sockets = [];
  const createConnection = () => {
    if (sockets.length === 0) throw new ConnectError("the connection was closed", Code.Unavailable);
    return sockets.pop();
  };
  const sessions = new Http2SessionManager(
    BASE_URL,
    { pingIntervalMs: 10000, pingTimeoutMs: 5000 },
    { createConnection },
  );
  const reconnect = async () => {
    if ((await sessions.connect()) !== "error") return;
    sockets.push(await dial());
    await sessions.connect();
  };
  await reconnect();
  let pending;
  return {
    abort: () => sessions.abort(),
    authority: sessions.authority,
    notifyResponseByteRead: (stream) => sessions.notifyResponseByteRead(stream),
    async request(...parameters) {
      await (pending ??= reconnect().finally(() => (pending = undefined)));
      return resetOnClose(await sessions.request(...parameters));
    },
  };
}

// Connect cancels a call with close(), which first ends the request stream normally. The server could take
// that for a complete input. destroy() sends only the reset, with the code CANCEL for an AbortError.
function resetOnClose(stream) {
  stream.close = (code, done) => {
    if (done) stream.once("close", done);
    stream.destroy(Object.assign(new Error("the call was cancelled"), { name: "AbortError", code: "ABORT_ERR" }));
  };
  return stream;
}

// Promises a final message in the first one, and adds it only if the program's input ends normally.
const markEnd = (next) => (request) => {
  const type = request.method.input;
  if (!type.field.explicitEnd) return next(request);
  const final = type.field.end ? "end" : "closeStdin";
  async function* marked(messages) {
    let [begun, ended] = [false, false];
    for await (const message of messages) {
      ended ||= message[final];
      yield begun ? message : { ...message, explicitEnd: true };
      begun = true;
    }
    request.signal.throwIfAborted(); // an abort also ends the program's generator
    if (begun && !ended) yield create(type, { [final]: true });
  }
  return next({ ...request, message: marked(request.message) });
};

// gRPC cancels, without a reason, the calls that a stopping daemon has not begun.
const wasLost = ({ code, rawMessage }) =>
  code === Code.Unavailable ||
  code === Code.Unknown ||
  (code === Code.Canceled && ["", "CANCELLED"].includes(rawMessage));

// The member has then carried out nothing.
const hadNoLeader = (error) =>
  error.code === Code.Unavailable && error.findDetails(ErrorInfoSchema).some(({ reason }) => reason === "NO_LEADER");

// Ends the wait, but not the work, when the call is aborted.
function unlessAborted(work, signal) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const abort = () => reject(signal.reason);
    signal.addEventListener("abort", abort);
    work.then(resolve, reject).finally(() => signal.removeEventListener("abort", abort));
  });
}

// Returns the message, or for a wait a copy whose timeout is the time that is left.
function withTimeLeft(message, elapsedSeconds) {
  const { $typeName, timeout, timeoutSeconds } = message;
  if ($typeName === "covey.v1.WaitInstanceRequest" && timeoutSeconds >= 0) {
    const left = (Number(timeoutSeconds) || WAIT_INSTANCE_SECONDS) - Math.floor(elapsedSeconds);
    return { ...message, timeoutSeconds: BigInt(Math.max(left, 1)) };
  }
  if ($typeName === "covey.v1.WaitOperationRequest" && timeout !== "" && Number(timeout) >= 0) {
    return { ...message, timeout: Math.max(Number(timeout) - elapsedSeconds, 0).toFixed(3) };
  }
  return message;
}

function concerns({ field, value }, message) {
  const camelCase = field.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  const given = camelCase.split(".").reduce((part, name) => part?.[name], message);
  return value ? given === value : Boolean(given);
}

// Refuses a request for which the server would give another result. The server hides its version from an untrusted
// client, and refuses that client's request itself.
async function checkVersion(server, changed, { message, signal }) {
  const change = changed.find((one) => concerns(one, message));
  if (!change) return;
  const { auth, environment } = await server.getServer({ withCoveyVersion: true }, { signal });
  if (auth === "trusted" && (environment?.coveyVersion ?? "").localeCompare(change.since, "en", { numeric: true }) < 0) {
    const text = `The server's version of covey ${change.earlier}, so upgrade all members to ${change.since} first`;
    throw new ConnectError(text, Code.FailedPrecondition);
  }
}

// All attempts carry one request ID, so the cluster applies a write only once.
const retry = (members, server) => (next) => async (request) => {
  if (request.stream) return next(request);
  const { signal } = request;
  const { write, route, passesRequestId, changed } = getOption(request.method, rpc);
  await checkVersion(server, changed, request);
  const isRepeatable = !write || route === Route.LEADER || passesRequestId;
  if (!isRepeatable) await server.listVersions({}, { signal }); // finds a working member for the only attempt
  if (!request.header.has("covey-request-id")) request.header.set("covey-request-id", crypto.randomUUID());
  const began = performance.now();
  let { message } = request;
  for (const pause of RETRY_MS) {
    try {
      return await next({ ...request, message });
    } catch (error) {
      if (!wasLost(error)) throw error;
      if (members) await unlessAborted(members.check(hadNoLeader(error)), signal);
      if (!(isRepeatable || hadNoLeader(error)) || performance.now() - began > REQUEST_ID_MS) throw error;
      await sleep(pause, undefined, { signal });
      message = withTimeLeft(request.message, (performance.now() - began) / 1000);
    }
  }
  return next({ ...request, message });
};

// Names the client's only project in a request without one. Public images stay those of the project "default".
const nameProject = (members) => (next) => (request) => {
  const project = members?.project;
  if (!project || !request.method.input.field.project) return next(request);
  if (![Scope.PROJECT, Scope.ROWS].includes(getOption(request.method, rpc).scope)) return next(request);
  const named = (message) => (message.project || message.allProjects ? message : { ...message, project });
  async function* withNamedFirst(messages) {
    let begun = false;
    for await (const message of messages) {
      yield begun ? message : named(message);
      begun = true;
    }
  }
  return next({ ...request, message: request.stream ? withNamedFirst(request.message) : named(request.message) });
};

// A stream is not repeated, but the program's next one finds a member that can serve.
const checkAfterLoss = (members) => (next) => async (request) => {
  if (!request.stream || !members) return next(request);
  const rethrow = (error) => {
    if (error.code === Code.Unavailable) members.check(hadNoLeader(error));
    throw error;
  };
  const response = await next(request).catch(rethrow);
  return { ...response, message: catching(response.message, rethrow) };
};

async function* catching(messages, rethrow) {
  try {
    yield* messages;
  } catch (error) {
    rethrow(error);
  }
}

// Returns an error if the message cannot be encoded.
function checkEncoding(type, message) {
  try {
    if (message !== undefined) toBinary(type, message);
  } catch (error) {
    return new ConnectError(`invalid request: ${error.message}`, Code.InvalidArgument, undefined, undefined, error);
  }
}

// The transport has several codes for a broken connection. Other gRPC libraries, and the API's manual, use Unavailable.
// It reports the program's own errors with the same codes, so this watches the input.
const reportLoss = (next) => async (request) => {
  let last = request.stream ? undefined : request.message;
  let inputError;
  async function* watched(messages) {
    let reading = true; // otherwise the transport has thrown the error into this generator
    try {
      for await (last of messages) {
        reading = false;
        yield last;
        reading = true;
      }
    } catch (error) {
      if (reading) inputError = ConnectError.from(error);
      throw error;
    }
  }
  const rethrow = (error) => {
    if (!(error instanceof ConnectError) || error.metadata.has("grpc-status") || request.signal.aborted) throw error;
    const own = inputError ?? checkEncoding(request.method.input, last);
    throw own ?? new ConnectError(error.rawMessage, Code.Unavailable, undefined, undefined, error);
  };
  const sent = request.stream ? { ...request, message: watched(request.message) } : request;
  const response = await next(sent).catch(rethrow);
  return response.stream ? { ...response, message: catching(response.message, rethrow) } : response;
};
