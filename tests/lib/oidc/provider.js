/** npm's oidc-provider, controlled by tests/lib/oidc_provider.py. Each line of standard input calls one of `commands`,
 * and file descriptor `settings.replies` gets its result. The login page accepts any name and password. */
import { constants, generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeSync } from "node:fs";
import { createServer } from "node:https";
import { createInterface } from "node:readline";

import Provider from "oidc-provider";

const settings = JSON.parse(process.argv[2]);
const AUDIENCE = "https://covey.test";
const state = { groups: {}, opaque: false, lifetime: 3600, interval: 1, hangs: false };
const requests = {};
const keys = new Map();
let handle;

/** Keys are created on first use. Names that begin with "ec" are P-256 keys, and the others RSA keys. */
function key(name) {
  if (!keys.has(name)) {
    const [type, options] = name.startsWith("ec") ? ["ec", { namedCurve: "P-256" }] : ["rsa", { modulusLength: 2048 }];
    keys.set(name, generateKeyPairSync(type, options).privateKey);
  }
  return keys.get(name);
}

function client(id, secret) {
  return {
    client_id: id,
    client_secret: secret,
    token_endpoint_auth_method: secret ? "client_secret_basic" : "none",
    grant_types: ["authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code"],
    redirect_uris: settings.callbacks,
  };
}

function claimsOf(name) {
  return { sub: name, email: `${name}@example.org`, groups: state.groups[name] ?? [] };
}

async function adjustResponse(context, next) {
  await next();
  if (context.oidc?.route === "device_authorization" && state.interval) {
    context.body.interval = state.interval;
  } else if (context.oidc?.route === "token" && state.accessToken) {
    context.body.access_token = state.accessToken;
  } else if (typeof context.body === "string") {
    context.body = context.body.replaceAll(/@import url\(.*?\);/g, ""); // a font from the internet
  }
}

function createProvider(keyNames) {
  const provider = new Provider(settings.issuer, {
    clients: [client("covey"), client("other"), client("covey-web", settings.secret)],
    jwks: { keys: keyNames.map((kid) => ({ ...key(kid).export({ format: "jwk" }), kid })) },
    cookies: { keys: ["test"] },
    claims: { email: ["email"], profile: ["groups"] },
    findAccount: (_, name) => ({ accountId: name, claims: () => claimsOf(name) }),
    extraTokenClaims: (_, token) => claimsOf(token.accountId),
    issueRefreshToken: () => true,
    ttl: { AccessToken: () => state.lifetime },
    features: {
      deviceFlow: { enabled: true },
      resourceIndicators: {
        defaultResource: () => (state.opaque ? undefined : AUDIENCE),
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: "", accessTokenFormat: "jwt" }),
      },
    },
  });
  provider.use(adjustResponse);
  return provider;
}

const tls = { cert: readFileSync(`${settings.certificate}.crt`), key: readFileSync(`${settings.certificate}.key`) };
const server = createServer(tls, (request, response) => {
  const { pathname } = new URL(request.url, settings.issuer);
  requests[pathname] = (requests[pathname] ?? 0) + 1;
  if (!state.hangs) {
    handle(request, response);
  }
});

const commands = {
  set: (values) => void Object.assign(state, values),
  requests: (path) => requests[path] ?? 0,
  publish(keyNames) {
    handle = createProvider(keyNames).callback();
  },
  async start() {
    const { hostname, port } = new URL(settings.issuer);
    await once(server.listen(port, hostname), "listening");
  },
  stop() {
    server.close();
    server.closeAllConnections();
  },
  sign(text, algorithm, keyName) {
    const pss = { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: constants.RSA_PSS_SALTLEN_DIGEST };
    const options = { key: key(keyName), dsaEncoding: "ieee-p1363", ...(algorithm.startsWith("PS") ? pss : {}) };
    return sign(`sha${algorithm.slice(2)}`, Buffer.from(text), options).toString("base64url");
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...values] = JSON.parse(line);
  writeSync(settings.replies, `${JSON.stringify((await commands[name](...values)) ?? null)}\n`);
}
process.exit();
