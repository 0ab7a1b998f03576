// Opens a transport to a server or a cluster. connect.d.ts describes the interface.
import crypto from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import YAML from "yaml";
import { Certificates } from "./covey/v1/certificate_pb.js";
import { Cluster } from "./covey/v1/cluster_pb.js";
import { Server } from "./covey/v1/server_pb.js";

export { Code, ConnectError, createClient };

const CONNECT_MS = 3000; // for each address
const DISCOVERY = { timeoutMs: 5000 };
const ENROLL = { timeoutMs: 30000 };
const RETRY_MS = [100, 200, 400, 800, 1600, 3200];
const REQUEST_ID_MS = 540000; // the cluster remembers a request ID for ten minutes

export async function connect({ remote, token } = {}) {
  if (remote && token !== undefined) throw new Error("pass a remote or a token, not both");
  const { COVEY_CONF, COVEY_DIR, XDG_CONFIG_HOME } = process.env;
  const config = COVEY_CONF || join(XDG_CONFIG_HOME || join(homedir(), ".config"), "covey");
  const cluster = token !== undefined ? readToken(token) : readRemote(config, remote);
  if (cluster) return connectCluster(config, cluster, token);
  const path = join(COVEY_DIR || "/var/lib/covey", "grpc.socket");
  return openTransport(() =>
    established(net.connect(path), "connect").catch((error) => {
      throw new ConnectError(`cannot connect to ${path}: ${error.message}`, Code.Unavailable);
    }),
  );
}

const sha256 = (data) => crypto.createHash("sha256").update(data).digest("hex");
const readIfPresent = (path) => (fs.existsSync(path) ? fs.readFileSync(path, "utf8") : "");

function readToken(token) {
  try {
    const { client_name, addresses, fingerprint } = JSON.parse(Buffer.from(token, "base64").toString());
    if (client_name && Array.isArray(addresses) && /^[0-9a-f]{64}$/.test(fingerprint))
      return { addresses, fingerprint };
  } catch {
    // reported below
  }
  throw new Error("the token is not one that `covey config trust add` printed");
}

// Returns nothing for the local socket.
function readRemote(config, name) {
  const path = join(config, "config.yml");
  const settings = YAML.parse(readIfPresent(path), { schema: "failsafe" });
  name ||= settings?.["default-remote"] || "local";
  if (name === "local") return undefined;
  const remote = settings?.remotes?.[name];
  if (!remote) throw new Error(`the remote "${name}" does not exist in ${path}`);
  if (remote.protocol !== "grpc" || remote.auth_type === "oidc") {
    throw new Error(`the remote "${name}" must be a covey server that trusts a client certificate`);
  }
  const certificate = new crypto.X509Certificate(fs.readFileSync(join(config, "servercerts", `${name}.crt`)));
  return { addresses: [remote.addr], fingerprint: sha256(certificate.raw) };
}

async function connectCluster(config, { addresses: given, fingerprint }, token) {
  const cache = join(config, "members", fingerprint);
  const identity = loadIdentity(config);
  let addresses = [...given, ...readIfPresent(cache).split("\n").filter(Boolean)];
  const transport = await openTransport(async () => {
    const [address, socket] = await reach(addresses, fingerprint, identity);
    addresses = [...new Set([address, ...addresses])];
    return socket;
  });
  if ((await createClient(Server, transport).getServer({}, ENROLL)).auth !== "trusted") {
    if (token === undefined) throw new Error(`${addresses[0]} does not trust ${join(config, "client.crt")}`);
    await redeem(transport, token);
  }
  try {
    const members = await discover(transport, given);
    if (members.length > 0) {
      addresses = [addresses[0], ...given, ...members];
      writeFile(cache, members.join("\n") + "\n", fs.renameSync);
    }
  } catch {
    // The cluster cannot list its members now, or the directory is read-only. The known addresses remain.
  }
  return transport;
}

async function redeem(transport, token) {
  try {
    await createClient(Certificates, transport).createCertificate({ type: "client", trustToken: token.trim() }, ENROLL);
  } catch (error) {
    if (error.code !== Code.PermissionDenied && error.code !== Code.FailedPrecondition) throw error;
    const advice = "a token works for one client and may expire, so get a new one with `covey config trust add`";
    throw new ConnectError(`the cluster has refused the token (${error.rawMessage}); ${advice}`, Code.PermissionDenied);
  }
}

async function established(socket, event) {
  const timer = setTimeout(() => socket.destroy(new Error("timed out")), CONNECT_MS);
  await once(socket, event).finally(() => clearTimeout(timer));
  return socket;
}

// Connects to the first member that presents the pinned certificate. The fingerprint replaces the checks of issuer and
// name. No server name is sent, to which a member might answer with its certificate from ACME.
async function reach(addresses, fingerprint, identity) {
  const failures = [];
  for (const address of new Set(addresses)) {
    try {
      const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(address);
      const options = { ...identity, host, port, ALPNProtocols: ["h2"], rejectUnauthorized: false };
      const socket = await established(tls.connect(options), "secureConnect");
      if (sha256(socket.getPeerCertificate().raw) === fingerprint) return [address, socket];
      socket.destroy();
      failures.push(`${address}: its certificate is not the cluster's`);
    } catch (error) {
      failures.push(`${address}: ${error.message}`);
    }
  }
  throw new ConnectError(`no member is reachable: ${failures.join("; ")}`, Code.Unavailable);
}

// The session manager needs its socket at once. It therefore fails without one, and is asked again after `dial`.
async function openTransport(dial) {
  const baseUrl = "http://covey";
  const sockets = [];
  const createConnection = () => {
    if (sockets.length === 0) throw new ConnectError("the connection was closed", Code.Unavailable);
    return sockets.pop();
  };
  const sessions = new Http2SessionManager(
    baseUrl,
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
  const sessionManager = {
    authority: sessions.authority,
    notifyResponseByteRead: (stream) => sessions.notifyResponseByteRead(stream),
    async request(...parameters) {
      await (pending ??= reconnect().finally(() => (pending = undefined)));
      return resetOnClose(await sessions.request(...parameters));
    },
  };
  return createGrpcTransport({ baseUrl, sessionManager, interceptors: [retry, markEnd, reportLoss] });
}

// Connect cancels a call with close(), which first ends the request stream normally. A server before 0.5 would take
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
  code === Code.Unavailable || code === Code.Unknown || (code === Code.Canceled && ["", "CANCELLED"].includes(rawMessage));

// All attempts carry one request ID, so the cluster applies a write only once.
const retry = (next) => async (request) => {
  if (request.stream) return next(request);
  if (!request.header.has("covey-request-id")) request.header.set("covey-request-id", crypto.randomUUID());
  const began = performance.now();
  for (const pause of RETRY_MS) {
    try {
      return await next(request);
    } catch (error) {
      if (!wasLost(error)) throw error;
      if (performance.now() - began > REQUEST_ID_MS) throw error;
      await sleep(pause, undefined, { signal: request.signal });
    }
  }
  return next(request);
};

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
  async function* checked(messages) {
    try {
      yield* messages;
    } catch (error) {
      rethrow(error);
    }
  }
  const sent = request.stream ? { ...request, message: watched(request.message) } : request;
  const response = await next(sent).catch(rethrow);
  return response.stream ? { ...response, message: checked(response.message) } : response;
};

// The addresses of all members; none for a single server.
async function discover(transport, given) {
  const servers = createClient(Server, transport);
  if (!(await servers.getServer({}, DISCOVERY)).environment?.serverClustered) return [];
  const { members } = await createClient(Cluster, transport).listMembers({ recursion: 1n }, DISCOVERY);
  const internal = members.map((member) => member.url.replace("https://", ""));
  if (given.every((address) => internal.includes(address))) return internal;
  // The members may have other addresses for clients than for each other.
  const calls = await Promise.allSettled(
    members.map((one) => servers.getServer({ target: one.serverName }, DISCOVERY)),
  );
  return calls.flatMap(({ value }, i) =>
    value?.environment?.addresses.length ? value.environment.addresses : internal[i],
  );
}

// Writes a private file atomically. With linkSync as `publish`, an existing file stays.
function writeFile(path, data, publish) {
  fs.mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
  const temporary = `${path}.${crypto.randomUUID()}`;
  try {
    fs.writeFileSync(temporary, data, { mode: 0o600, flush: true });
    publish(temporary, path);
  } catch (error) {
    if (error.code !== "EEXIST") throw error;
  } finally {
    fs.rmSync(temporary, { force: true });
  }
}

// The key and the certificate of the `covey` command, which are created if they are missing.
function loadIdentity(config) {
  const [path, keyPath] = [join(config, "client.crt"), join(config, "client.key")];
  if (!fs.existsSync(path)) {
    const { privateKey } = crypto.generateKeyPairSync("ec", { namedCurve: "P-384" });
    writeFile(keyPath, privateKey.export({ type: "pkcs8", format: "pem" }), fs.linkSync);
    writeFile(path, selfSigned(fs.readFileSync(keyPath)), fs.linkSync); // another process may have been first
  }
  return { cert: fs.readFileSync(path), key: fs.readFileSync(keyPath) };
}

// Node.js cannot create certificates, so this encodes a minimal one (RFC 5280, section 4.1).
function selfSigned(key) {
  const der = (tag, ...parts) => {
    const body = Buffer.concat(parts.map((part) => Buffer.from(part)));
    const size = body.length;
    return Buffer.from([
      tag,
      ...(size < 128 ? [size] : size < 256 ? [0x81, size] : [0x82, size >> 8, size & 255]),
      ...body,
    ]);
  };
  const sequence = (...parts) => der(0x30, ...parts);
  const time = (hours) => {
    const text = new Date(Date.now() + hours * 3600e3).toISOString().replace(/[-:T]|\.\d+/g, "");
    return text < "2050" ? der(0x17, text.slice(2)) : der(0x18, text);
  };
  const ecdsaWithSha384 = sequence(der(6, [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 3]));
  const name = sequence(der(0x31, sequence(der(6, [0x55, 4, 3]), der(0x0c, "covey client"))));
  const [version3, serial] = [der(0xa0, der(2, [2])), der(2, [1], crypto.randomBytes(15))];
  const publicKey = crypto.createPublicKey(key).export({ type: "spki", format: "der" });
  const signed = sequence(
    version3,
    serial,
    ecdsaWithSha384,
    name,
    sequence(time(-1), time(3652 * 24)),
    name,
    publicKey,
  );
  const signature = der(3, [0], crypto.sign("sha384", signed, key));
  return new crypto.X509Certificate(sequence(signed, ecdsaWithSha384, signature)).toString();
}
