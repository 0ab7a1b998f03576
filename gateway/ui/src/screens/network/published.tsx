/** How a network is reached from outside: its forwards, load balancers and peers. */
import type { JSX } from "preact";

import { Card, ResourceTable, Status, Tags } from "../../components/basics";
import { NAME_FIELD } from "../../components/collection";
import { AskButton, DeleteButton, type FieldSpec, type FieldsOf } from "../../components/dialog";
import { EditButton, NewButton } from "../../components/editor";
import { type ListSpec, type ValueSpec, newRow } from "../../components/list_form";
import { apiUrl, change, segments } from "../../data/api";
import { isTrue } from "../../data/keys";
import { useResource } from "../../data/resource";
import { isClustered, members } from "../../data/session";
import type {
  CreateNetworkForwardRequest,
  CreateNetworkLoadBalancerRequest,
  CreateNetworkPeerRequest,
  NetworkFailoverAddress,
  NetworkForward as Forward,
  NetworkForwardPort,
  NetworkLoadBalancer as LoadBalancer,
  NetworkLoadBalancerBackend,
  NetworkLoadBalancerPort,
  NetworkLoadBalancerState,
  NetworkPeer,
  UpdateNetworkForwardRequest,
  UpdateNetworkLoadBalancerRequest,
} from "../../data/types";

const HEALTH_POLL_MS = 5000;
const LISTEN_ADDRESS: FieldSpec = { label: "Listen address", required: true };
const LISTEN_PORTS: Record<
  keyof Pick<NetworkForwardPort | NetworkLoadBalancerPort, "protocol" | "listen_port">,
  FieldSpec
> = {
  protocol: { label: "Protocol", choices: ["tcp", "udp"] },
  listen_port: { label: "Listen ports", hint: "For example, 80,8000-8099.", required: true },
};
const TARGET: Record<
  keyof Pick<NetworkForwardPort | NetworkLoadBalancerBackend, "target_address" | "target_port">,
  FieldSpec
> = {
  target_address: { label: "Target", hint: "An address. On an overlay or OVN, also an instance.", required: true },
  target_port: { label: "Target ports", hint: "Empty means the listen ports.", names: ["target_port", "target_ports"] },
};
const BACKENDS: ListSpec = {
  noun: "backend",
  serverNoun: "backend specification",
  columns: {
    name: { label: "Backend name", required: true },
    ...TARGET,
  } satisfies FieldsOf<NetworkLoadBalancerBackend>,
};
const BALANCED_PORTS: ListSpec = {
  noun: "port",
  serverNoun: "port specification",
  columns: {
    ...LISTEN_PORTS,
    target_backend: { label: "Backends", hint: "Their names.", kind: "words" },
  } satisfies FieldsOf<NetworkLoadBalancerPort, ValueSpec>,
};
/** Without failover, no host answers for a free address of their LAN, so that is the first choice. */
const FAILOVER: FieldSpec = {
  label: "Kind of address",
  names: ["failover", "subnet of any member's interfaces", "is in use on the host", "belongs to one member"],
  choices: [
    ["true", "A free address of the hosts' LAN, which fails over"],
    ["", "An address that the hosts have, or that is routed to them"],
  ],
};
const HEALTH_CHECKS: FieldSpec = {
  label: "Health checks",
  choices: [
    ["", "No"],
    ["true", "Send no traffic to backends that fail"],
  ],
};

interface Place {
  network: string;
  project: string;
  overlay: boolean;
}

/** Returns a function that shows a listen address, with the member that holds it if it fails over. */
function useListenAddress(
  { network, project }: Place,
  all: (Forward | LoadBalancer)[] = [],
): (one: Forward | LoadBalancer) => JSX.Element {
  const url = apiUrl(segments`/networks/${network}/failover-addresses`, { project });
  const wanted = all.some(({ config }) => isTrue(config.failover));
  const { value, error } = useResource<NetworkFailoverAddress[]>(wanted ? url : "", undefined, HEALTH_POLL_MS);
  return ({ listen_address: address, config }) => {
    const holders = value?.find((one) => one.listen_address === address)?.holders;
    const state = holders && (holders.length > 0 ? `Held by ${holders.join(", ")}` : "No member holds it");
    return (
      <>
        {address}
        {isTrue(config.failover) && <small>{error || state}</small>}
      </>
    );
  };
}

export function Forwards(place: Place & { perMember: boolean }): JSX.Element {
  const { network, project, overlay, perMember } = place;
  const path = segments`/networks/${network}/forwards`;
  const forwards = useResource<Forward[]>(apiUrl(path, { project, recursion: 1 }), /^network-forward-/);
  const listenAddress = useListenAddress(place, forwards.value);
  const urlOf = ({ listen_address: address, location }: Forward): string =>
    apiUrl(path + segments`/${address}`, { project, target: isClustered() ? location : "" });
  const describe = (port: NetworkForwardPort): string =>
    `${port.protocol} ${port.listen_port} → ${port.target_address}:${port.target_port || port.listen_port}`;
  const targets = perMember ? members.value.map((one) => one.server_name) : [];
  return (
    <Card
      title="Port forwards"
      actions={
        <AskButton<string>
          label="Create forward"
          title="Forward a port"
          button="Create"
          primary
          fields={{
            listen_address: LISTEN_ADDRESS,
            ...(overlay && { failover: FAILOVER }),
            ...LISTEN_PORTS,
            ...TARGET,
            target: { label: "Member", choices: [["", "All members"], ...targets], names: ["member"] },
          }}
          submit={({ listen_address, target, failover, ...port }) =>
            change<CreateNetworkForwardRequest>("POST", apiUrl(path, { project, target }), {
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
          ["Listen address", listenAddress],
          ["Ports", (forward) => <Tags names={forward.ports.map(describe)} />],
          ["Default target", (forward) => forward.config.target_address],
          isClustered() && ["Member", (forward) => forward.location || "all"],
        ]}
        actions={(forward) => (
          <>
            <EditButton<UpdateNetworkForwardRequest>
              what={`forward ${forward.listen_address}`}
              url={urlOf(forward)}
              entity="network_forward"
              switches={overlay ? { failover: FAILOVER } : {}}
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
  const health = useResource<NetworkLoadBalancerState>(stateUrl, undefined, HEALTH_POLL_MS).value?.backend_health;
  return (
    <>
      {balancer.backends.map(({ name, target_address: target }) => (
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

export function LoadBalancers(place: Place): JSX.Element {
  const { network, project, overlay } = place;
  const path = segments`/networks/${network}/load-balancers`;
  const all = useResource<LoadBalancer[]>(apiUrl(path, { project, recursion: 1 }), /^network-load-balancer-/);
  const listenAddress = useListenAddress(place, all.value);
  const shape = {
    entity: "network_load_balancer",
    lists: { backends: BACKENDS, ports: BALANCED_PORTS },
    switches: { ...(overlay && { failover: FAILOVER }), healthcheck: HEALTH_CHECKS },
  };
  const urlOf = (one: LoadBalancer, suffix = ""): string =>
    apiUrl(path + segments`/${one.listen_address}` + suffix, { project });
  return (
    <Card
      title="Load balancers"
      actions={
        <NewButton<CreateNetworkLoadBalancerRequest>
          kind="load balancer"
          {...shape}
          fields={["listen_address", "backends", "ports", "config"]}
          values={{ listen_address: LISTEN_ADDRESS }}
          initial={{
            listen_address: "",
            backends: [newRow(BACKENDS)],
            ports: [newRow(BALANCED_PORTS)],
            config: overlay ? { failover: "true" } : {},
          }}
          url={apiUrl(path, { project })}
        />
      }
    >
      <ResourceTable
        from={all}
        empty={["No load balancers", "A load balancer spreads connections over several instances."]}
        columns={[
          ["Listen address", listenAddress],
          ["Ports", (one) => <Tags names={one.ports.map((port) => `${port.protocol} ${port.listen_port}`)} />],
          ["Backends", (one) => <Backends balancer={one} stateUrl={urlOf(one, "/state")} />],
        ]}
        actions={(one) => (
          <>
            <EditButton<UpdateNetworkLoadBalancerRequest>
              what={`load balancer ${one.listen_address}`}
              url={urlOf(one)}
              {...shape}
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
          submit={({ name, target_network, target_project }) =>
            change<CreateNetworkPeerRequest>("POST", apiUrl(path, { project }), {
              name,
              target_network,
              target_project,
            })
          }
        />
      }
    >
      <ResourceTable
        from={useResource<NetworkPeer[]>(apiUrl(path, { project, recursion: 1 }), /^network-peer-/)}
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
