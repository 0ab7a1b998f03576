/** How a network is reached from outside: its forwards, load balancers and peers. */
import type { JSX } from "preact";

import { Card, ResourceTable, Status, Tags } from "../../components/basics";
import { NAME_FIELD } from "../../components/collection";
import { AskButton, DeleteButton, type FieldSpec } from "../../components/dialog";
import { EditButton, NewButton } from "../../components/editor";
import { type ListSpec, newRow } from "../../components/list_form";
import { apiUrl, change, segments } from "../../data/api";
import { useResource } from "../../data/resource";
import { isClustered, members } from "../../data/session";
import type { Config, Named } from "../../data/types";

const HEALTH_POLL_MS = 5000;
const LISTEN_ADDRESS: FieldSpec = { label: "Listen address", required: true };
const LISTEN_PORTS: Record<"protocol" | "listen_port", FieldSpec> = {
  protocol: { label: "Protocol", choices: ["tcp", "udp"] },
  listen_port: { label: "Listen ports", hint: "For example, 80,8000-8099.", required: true },
};
const TARGET: Record<"target_address" | "target_port", FieldSpec> = {
  target_address: { label: "Target", hint: "An address. On an overlay or OVN, also an instance.", required: true },
  target_port: { label: "Target ports", hint: "Empty means the listen ports.", names: ["target_port", "target_ports"] },
};
const BACKENDS: ListSpec = {
  noun: "backend",
  serverNoun: "backend specification",
  columns: { name: { label: "Backend name", required: true }, ...TARGET },
};
const BALANCED_PORTS: ListSpec = {
  noun: "port",
  serverNoun: "port specification",
  columns: { ...LISTEN_PORTS, target_backend: { label: "Backends", hint: "Their names.", kind: "words" } },
};
const BALANCER = { entity: "network_load_balancer", lists: { backends: BACKENDS, ports: BALANCED_PORTS } };

interface Place {
  network: string;
  project: string;
}

interface Forward {
  listen_address: string;
  location: string;
  config: Config;
  ports: Config[];
}

interface LoadBalancer {
  listen_address: string;
  backends: Config[];
  ports: { protocol: string; listen_port: string; target_backend: string[] }[];
}

type Peer = Named & { target_project: string; target_network: string; status: string };

export function Forwards({ network, project, perMember }: Place & { perMember: boolean }): JSX.Element {
  const path = segments`/networks/${network}/forwards`;
  const forwards = useResource<Forward[]>(apiUrl(path, { project, recursion: 1 }), /^network-forward-/);
  const urlOf = ({ listen_address: address, location }: Forward): string =>
    apiUrl(path + segments`/${address}`, { project, target: isClustered() ? location : "" });
  const describe = (port: Config): string =>
    `${port.protocol} ${port.listen_port} → ${port.target_address}:${port.target_port || port.listen_port}`;
  const targets = perMember ? members.value.map((one) => one.server_name) : [];
  return (
    <Card
      title="Port forwards"
      actions={
        <AskButton
          label="Create forward"
          title="Forward a port"
          button="Create"
          primary
          fields={{
            listen_address: LISTEN_ADDRESS,
            ...LISTEN_PORTS,
            ...TARGET,
            target: { label: "Member", choices: [["", "All members"], ...targets], names: ["member"] },
            failover: {
              label: "Failover",
              hint: "For a free address of the members' subnet, on an overlay.",
              choices: [
                ["", "No"],
                ["true", "One member holds the address, and another takes over"],
              ],
            },
          }}
          submit={({ listen_address, target, failover, ...port }) =>
            change("POST", apiUrl(path, { project, target }), {
              listen_address,
              ports: [port],
              config: failover ? { failover } : {},
            })
          }
        />
      }
    >
      <ResourceTable
        from={forwards}
        empty={["No forwards", "A forward makes an instance's port reachable from outside."]}
        columns={[
          ["Listen address", (forward) => forward.listen_address],
          ["Ports", (forward) => <Tags names={forward.ports.map(describe)} />],
          ["Default target", (forward) => forward.config.target_address],
          isClustered() && ["Member", (forward) => forward.location || "all"],
        ]}
        actions={(forward) => (
          <>
            <EditButton
              what={`forward ${forward.listen_address}`}
              url={urlOf(forward)}
              entity="network_forward"
              fields={["description", "ports", "config"]}
              lists={{
                ports: { noun: "port", serverNoun: "port specification", columns: { ...LISTEN_PORTS, ...TARGET } },
              }}
            />
            <DeleteButton what={`forward ${forward.listen_address}`} url={urlOf(forward)} />
          </>
        )}
      />
    </Card>
  );
}

function Backends({ balancer, stateUrl }: { balancer: LoadBalancer; stateUrl: string }): JSX.Element {
  type State = { backend_health: Record<string, { ports: { status: string }[] } | undefined> | null };
  const health = useResource<State>(stateUrl, undefined, HEALTH_POLL_MS).value?.backend_health;
  return (
    <>
      {balancer.backends.map(({ name = "", target_address: target }) => (
        <div key={name}>
          {name} → {target}{" "}
          {[...new Set(health?.[name]?.ports.map((port) => port.status))].map((status) => (
            <Status key={status} text={status} />
          ))}
        </div>
      ))}
    </>
  );
}

export function LoadBalancers({ network, project }: Place): JSX.Element {
  const path = segments`/networks/${network}/load-balancers`;
  const all = useResource<LoadBalancer[]>(apiUrl(path, { project, recursion: 1 }), /^network-load-balancer-/);
  const urlOf = (one: LoadBalancer, suffix = ""): string =>
    apiUrl(path + segments`/${one.listen_address}` + suffix, { project });
  return (
    <Card
      title="Load balancers"
      actions={
        <NewButton
          kind="load balancer"
          {...BALANCER}
          fields={["listen_address", "backends", "ports", "config"]}
          values={{ listen_address: LISTEN_ADDRESS }}
          initial={{ listen_address: "", backends: [newRow(BACKENDS)], ports: [newRow(BALANCED_PORTS)] }}
          create={(balancer) => change("POST", apiUrl(path, { project }), balancer)}
        />
      }
    >
      <ResourceTable
        from={all}
        empty={["No load balancers", "A load balancer spreads connections over several instances."]}
        columns={[
          ["Listen address", (one) => one.listen_address],
          ["Ports", (one) => <Tags names={one.ports.map((port) => `${port.protocol} ${port.listen_port}`)} />],
          ["Backends", (one) => <Backends balancer={one} stateUrl={urlOf(one, "/state")} />],
        ]}
        actions={(one) => (
          <>
            <EditButton
              what={`load balancer ${one.listen_address}`}
              url={urlOf(one)}
              {...BALANCER}
              fields={["description", "backends", "ports", "config"]}
            />
            <DeleteButton what={`load balancer ${one.listen_address}`} url={urlOf(one)} />
          </>
        )}
      />
    </Card>
  );
}

export function Peers({ network, project }: Place): JSX.Element {
  const path = segments`/networks/${network}/peers`;
  return (
    <Card
      title="Peers"
      actions={
        <AskButton
          label="Create peer"
          title="Route to another OVN network"
          button="Create"
          primary
          text="The peering stays pending until the other network has a peer that names this one."
          fields={{
            name: NAME_FIELD,
            target_network: { label: "Other network", required: true },
            target_project: { label: "Its project", hint: "Empty means this network's project." },
          }}
          submit={(peer) => change("POST", apiUrl(path, { project }), peer)}
        />
      }
    >
      <ResourceTable
        from={useResource<Peer[]>(apiUrl(path, { project, recursion: 1 }), /^network-peer-/)}
        empty={["No peers", "A peer routes directly to another OVN network."]}
        columns={[
          ["Name", (peer) => peer.name],
          ["Other network", (peer) => `${peer.target_project}/${peer.target_network}`],
          ["Status", (peer) => <Status text={peer.status} />],
        ]}
        actions={({ name }) => (
          <DeleteButton what={`peer ${name}`} url={apiUrl(path + segments`/${name}`, { project })} />
        )}
      />
    </Card>
  );
}
