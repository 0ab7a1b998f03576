// Opens a transport to a server or a cluster. connect.d.ts describes the interface.
import crypto from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import tls from "node:tls";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import YAML from "yaml";
import { openSessions, openTransport } from "./calls.js";
import { Certificates } from "./covey/v1/certificate_pb.js";
import { Server } from "./covey/v1/server_pb.js";
import { Members } from "./members.js";

export { Code, ConnectError, createClient };

const CONNECT_MS = 3000; // for each address
const ENROLL = { timeoutMs: 30000 };

export async function connect({ remote, token } = {}) {
  if (remote && token !== undefined) throw new Error("pass a remote or a token, not both");
  const { COVEY_CONF, COVEY_DIR, XDG_CONFIG_HOME } = process.env;
  const config = COVEY_CONF || join(XDG_CONFIG_HOME || join(homedir(), ".config"), "covey");
  const cluster = token !== undefined ? readToken(token) : readRemote(config, remote);
  if (cluster) return connectCluster(config, cluster, token);
  const path = join(COVEY_DIR || "/var/lib/covey", "grpc.socket");
  const dial = () =>
    established(net.connect(path), "connect").catch((error) => {
      throw new ConnectError(`cannot connect to ${path}: ${error.message}`, Code.Unavailable);
    });
  return openTransport(await openSessions(dial));
}

const sha256 = (data) => crypto.createHash("sha256").update(data).digest("hex");
const readIfPresent = (path) => (fs.existsSync(path) ? fs.readFileSync(path, "utf8") : "");

function readToken(token) {
  try {
    const { client_name, addresses, fingerprint } = JSON.parse(Buffer.from(token, "base64").toString());
    if (client_name && Array.isArray(addresses) && addresses.length > 0 && /^[0-9a-f]{64}$/.test(fingerprint))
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

function readLines(path) {
  try {
    return fs.readFileSync(path, "utf8").split("\n");
  } catch {
    return undefined;
  }
}

async function connectCluster(config, { addresses: given, fingerprint }, token) {
  // Two clusters may have the same certificate, so the name also depends on the address.
  const stored = join(config, "members", `${fingerprint}-${sha256(given[0]).slice(0, 16)}`);
  const identity = loadIdentity(config);
  const members = await Members.open({
    given,
    known: (readLines(stored)?.slice(1) ?? []).filter(Boolean),
    reach: (addresses) => reach(addresses, fingerprint, identity),
    store(version, addresses) {
      try {
        writeFile(stored, [version, ...addresses, ""].join("\n"), fs.renameSync);
      } catch {
        // A read-only directory loses the list at the program's end.
      }
    },
  });
  const transport = openTransport(members, members);
  await members.check();
  if ((await createClient(Server, transport).getServer({}, ENROLL)).auth !== "trusted") {
    if (token === undefined) throw new Error(`${members.address} does not trust ${join(config, "client.crt")}`);
    await redeem(transport, token);
    await members.check();
  }
  members.keepChecking(new WeakRef(transport));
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
