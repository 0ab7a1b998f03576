// A session manager that keeps its list of members current, and leaves a member that cannot serve.
import { createClient } from "@connectrpc/connect";
import { openPlainTransport, openSessions } from "./calls.js";
import { Cluster } from "./covey/v1/cluster_pb.js";
import { Connections } from "./covey/v1/connection_pb.js";
import { Server } from "./covey/v1/server_pb.js";

const CHECK_MS = 10000;
const QUESTION = { timeoutMs: 5000 };
const FRESH_MS = 600000; // the version of the list does not cover client addresses
const PROBES_MAX = 16; // at a time; a later check tries other addresses

const unique = (...lists) => [...new Set(lists.flat())];

// Returns nothing if the member does not answer.
async function askStatus(sessions) {
  try {
    return await createClient(Connections, openPlainTransport(sessions)).checkConnection({}, QUESTION);
  } catch {
    return undefined;
  }
}

// The addresses of all members; none for a single server. Throws if they cannot be listed now.
async function discover(transport, given, former) {
  const servers = createClient(Server, transport);
  const { environment } = await servers.getServer({}, QUESTION);
  if (!environment) throw new Error("the client is not trusted");
  if (!environment.serverClustered) return [];
  const { members } = await createClient(Cluster, transport).listMembers({ recursion: 1n }, QUESTION);
  const internal = members.map((member) => member.url.replace("https://", ""));
  if (given.every((address) => internal.includes(address))) return internal;
  // The members may have other addresses for clients than for each other. Those of a silent one are among the former.
  const calls = await Promise.allSettled(members.map((one) => servers.getServer({ target: one.serverName }, QUESTION)));
  const addressesOf = ({ value }, i) => {
    if (!value) return [...former, internal[i]];
    return value.environment?.addresses.length ? value.environment.addresses : [internal[i]];
  };
  return unique(...calls.map(addressesOf));
}

export class Members {
  project = ""; // the client's only one
  #options;
  #addresses; // the last one that answered comes first
  #sessions;
  #owners = new WeakMap(); // the sessions of each stream; running calls continue on theirs
  #version = "";
  #freshUntil = -Infinity;
  #checking;

  // `reach` connects to the first of some addresses that answers, and returns that address and its socket. `store`
  // receives the version and the addresses of each new list.
  static async open({ given, known, reach, store }) {
    const members = new Members();
    members.#options = { given, known, reach, store };
    members.#addresses = unique(given, known);
    members.#sessions = await openSessions(() => members.#dial());
    return members;
  }

  get address() {
    return this.#addresses[0];
  }

  get authority() {
    return this.#sessions.authority;
  }

  async request(...parameters) {
    const sessions = this.#sessions;
    const stream = await sessions.request(...parameters);
    this.#owners.set(stream, sessions);
    return stream;
  }

  notifyResponseByteRead(stream) {
    this.#owners.get(stream).notifyResponseByteRead(stream);
  }

  // Turns to another member if the present one cannot serve. Calls that fail together share one check. Never rejects.
  check(hasNoLeader = false) {
    this.#checking ??= this.#chooseMember(hasNoLeader)
      .then((status) => this.#follow(status))
      .catch(() => {}) // the next check tries again
      .finally(() => (this.#checking = undefined));
    return this.#checking;
  }

  // Ends when the program no longer refers to the transport.
  keepChecking(transport) {
    const checkAgain = () => transport.deref() && this.check().then(() => this.keepChecking(transport));
    setTimeout(checkAgain, CHECK_MS).unref();
  }

  async #dial() {
    const [address, socket] = await this.#options.reach(this.#addresses);
    this.#addresses = unique([address], this.#addresses);
    return socket;
  }

  // Returns the status of a member that serves, and throws if there is none.
  async #chooseMember(hasNoLeader) {
    const present = await askStatus(this.#sessions);
    const claimsToServe = present?.cannotServe === false;
    if (claimsToServe && !hasNoLeader) return present;
    const candidates = this.#addresses.slice(claimsToServe ? 1 : 0);
    while (candidates.length > PROBES_MAX) candidates.splice(Math.floor(Math.random() * candidates.length), 1);
    const [address, status] = await Promise.any(candidates.map((candidate) => this.#probe(candidate)));
    this.#addresses = unique([address], this.#addresses);
    this.#sessions = await openSessions(() => this.#dial()); // the former ones close when they have been idle
    return status;
  }

  async #probe(address) {
    const sessions = await openSessions(async () => (await this.#options.reach([address]))[1]);
    const status = await askStatus(sessions);
    sessions.abort();
    if (status?.cannotServe !== false) throw new Error(`${address} cannot serve`);
    return [address, status];
  }

  async #follow({ membersVersion: version, soleProject }) {
    if (version) this.project = soleProject;
    if (performance.now() < this.#freshUntil && ["", this.#version].includes(version)) return;
    const options = this.#options;
    options.known = await discover(openPlainTransport(this), options.given, options.known);
    [this.#version, this.#freshUntil] = [version, performance.now() + FRESH_MS];
    this.#addresses = unique([this.address], options.given, options.known);
    options.store(version, options.known);
  }
}
