/** The managed networks of a project, and a network's page. */
import type { JSX } from "preact";

import { Card, Loaded, Page, ResourceTable, Status, Table } from "../../components/basics";
import { USED_BY, nameColumn } from "../../components/collection";
import { CreateOnMembers, type Variant } from "../../components/create_on_members";
import { DeleteButton } from "../../components/dialog";
import { EditButton } from "../../components/editor";
import { NO_OR_YES } from "../../components/list_form";
import { Writable } from "../../components/writable";
import { apiUrl, segments } from "../../data/api";
import { isTrue } from "../../data/keys";
import { useResource } from "../../data/resource";
import { operates, viewsServer } from "../../data/roles";
import { link } from "../../data/route";
import { isAdministrator, isClustered, useProject } from "../../data/session";
import type { Network, NetworkLease, Project, UpdateNetworkRequest } from "../../data/types";
import { Acls } from "./acls";
import { ExposuresCard } from "./exposures";
import { Forwards, LoadBalancers, Peers } from "./published";
import { ZoneScreen, Zones } from "./zones";

const LEASE_POLL_MS = 10_000;
const OVERLAY = "overlay";
const OVN = "ovn";
const SUBNETS: Variant["keys"] = {
  "ipv4.address": { label: "IPv4 gateway and subnet", hint: "For example, 10.1.0.1/24, or none. Empty chooses one." },
  "ipv4.nat": { label: "IPv4 NAT", choices: NO_OR_YES, initial: "true", names: ["ipv4.nat", "in its routes"] },
  "ipv6.address": { label: "IPv6 gateway and subnet", hint: "For example, fd42::1/64, or none. Empty chooses one." },
  "ipv6.nat": { label: "IPv6 NAT", choices: NO_OR_YES, initial: "true" },
};
const PARENT: Variant["keys"] = {
  parent: { label: "Host interface" },
  vlan: { label: "VLAN", hint: "Empty means untagged." },
};

function isOverlay({ config }: Network): boolean {
  return config["bridge.mode"] === OVERLAY;
}

function variantsIn(project: string): Variant[] {
  const plain = (type: string, keys: Variant["keys"]): Variant => ({
    id: type,
    label: type,
    entity: `network_${type}`,
    body: { type },
    keys,
  });
  const overlay = { id: OVERLAY, label: "overlay across all members", config: { "bridge.mode": OVERLAY }, direct: {} };
  const uplink = { network: { label: "Uplink network", names: ["uplink"] } };
  const ovn = { ...plain(OVN, { ...uplink, ...SUBNETS }), direct: { project } };
  if (!isAdministrator()) {
    return [ovn]; // the only type that a project can own
  }
  return [
    ...(isClustered() ? [{ ...plain("bridge", SUBNETS), ...overlay }] : []),
    plain("bridge", SUBNETS),
    plain("macvlan", PARENT),
    ovn,
    plain("physical", PARENT),
  ];
}

function Networks({ changesZones }: { changesZones: boolean }): JSX.Element {
  const project = useProject();
  const all = useResource<Network[]>(apiUrl("/networks", { project, recursion: 1 }), /^network-/);
  const managed = { ...all, value: all.value?.filter((network) => network.managed) };
  const urlOf = (name: string, target = ""): string => apiUrl(segments`/networks/${name}`, { project, target });
  return (
    <Page
      title="Networks"
      actions={<CreateOnMembers kind="network" path="/networks" choice="Type" variants={variantsIn(project)} />}
    >
      <Card title="Managed networks">
        <ResourceTable
          from={managed}
          empty={["No managed networks", "Create one to give instances addresses and names."]}
          columns={[
            nameColumn((network) => link("networks", network.name)),
            ["Type", (network) => (isOverlay(network) ? OVERLAY : network.type)],
            ["IPv4", (network) => network.config["ipv4.address"]],
            ["IPv6", (network) => network.config["ipv6.address"]],
            ["Status", (network) => <Status text={network.status} />],
            USED_BY,
          ]}
          actions={({ name, type }) => (
            <>
              <EditButton<UpdateNetworkRequest>
                what={`network ${name}`}
                url={urlOf(name)}
                memberUrl={type !== OVN && viewsServer() ? (member) => urlOf(name, member) : undefined}
                entity={`network_${type}`}
                fields={["description", "config"]}
              />
              <DeleteButton what={`network ${name}`} url={urlOf(name)} />
            </>
          )}
        />
      </Card>
      <Acls networks={managed.value?.filter(isRouted).map(({ name }) => name) ?? []} />
      <Writable value={changesZones}>
        <Zones />
      </Writable>
    </Page>
  );
}

function isRouted({ type }: Network): boolean {
  return type === "bridge" || type === OVN;
}

function NetworkDetails({ network, project }: { network: Network; project: string }): JSX.Element {
  const { name, type } = network;
  const leases = useResource<NetworkLease[]>(
    isRouted(network) ? apiUrl(segments`/networks/${name}/leases`, { project }) : "",
    /^instance-/,
    LEASE_POLL_MS,
  );
  const spansMembers = isOverlay(network) || type === OVN;
  const place = { network: name, project, overlay: isOverlay(network) };
  return (
    <>
      {spansMembers && (
        <Writable value={operates(project)}>
          <ExposuresCard project={project} network={name} />
        </Writable>
      )}
      {isRouted(network) && <Forwards {...place} perMember={type !== OVN} />}
      {spansMembers && <LoadBalancers {...place} />}
      {type === OVN && <Peers {...place} />}
      <Card title="Leases">
        <Loaded from={isRouted(network) ? leases : { value: [], error: "" }}>
          {(rows) => (
            <Table
              rows={rows}
              empty={["No leases", "Instances on a bridge appear here once they have an address."]}
              columns={[
                ["Name", (lease) => lease.hostname],
                ["Address", (lease) => <span class="mono">{lease.address}</span>],
                ["MAC address", (lease) => <span class="mono">{lease.hwaddr}</span>],
                ["Type", (lease) => lease.type],
                isClustered() && ["Member", (lease) => lease.location],
              ]}
            />
          )}
        </Loaded>
      </Card>
    </>
  );
}

function NetworkScreen({ name }: { name: string }): JSX.Element {
  const project = useProject();
  const network = useResource<Network>(apiUrl(segments`/networks/${name}`, { project }));
  return (
    <Page title={name} parent={["Networks", link("networks")]}>
      <Loaded from={network}>{(value) => <NetworkDetails network={value} project={project} />}</Loaded>
    </Page>
  );
}

/** A zone's route is "zones/NAME", and a network's has one segment. */
export function NetworksScreen({ path: [name, zone] }: { path: string[] }): JSX.Element {
  const project = useProject();
  const { config = {} } = useResource<Project>(apiUrl(segments`/projects/${project}`), /^project-/).value ?? {};
  // Operators change only what their project owns. The networks of `default` belong to the hosts.
  const ownsNetworks = project !== "default" && isTrue(config["features.networks"]);
  const ownsZones = project === "default" || ownsNetworks || isTrue(config["features.networks.zones"]);
  const changes = (owned: boolean): boolean => isAdministrator() || (owned && operates(project));
  const screen = name ? <NetworkScreen name={name} /> : <Networks changesZones={changes(ownsZones)} />;
  return (
    <Writable value={changes(zone ? ownsZones : ownsNetworks)}>{zone ? <ZoneScreen name={zone} /> : screen}</Writable>
  );
}
