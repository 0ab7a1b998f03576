/** Managed networks and ACLs, and a network's leases and forwards. */
import type { JSX } from "preact";

import { Card, Page, ResourceTable, Status, Tags } from "../components/basics";
import {
  CONFIG_FIELD,
  CreateButton,
  NAME_FIELD,
  USED_BY,
  createOnAllMembers,
  nameColumn,
  parseConfig,
} from "../components/collection";
import { AskButton, DeleteButton } from "../components/dialog";
import { EditButton } from "../components/editor";
import { apiUrl, change, getTagged, segments } from "../data/api";
import { memberKeyTest, useKeyTables } from "../data/keys";
import { useResource } from "../data/resource";
import { viewsServer } from "../data/roles";
import { link } from "../data/route";
import { isClustered, members, useProject } from "../data/session";
import type { Config, Named, Network } from "../data/types";

const LEASE_POLL_MS = 10_000;
const OVERLAY = "overlay";
const OVN = "ovn";
/** Matches the key table of a network type, but not those of other objects, such as `network_acl`. */
const TYPE_TABLE = /^network_(?!acl|forward|load_balancer|peer|zone)(.+)$/;

type Acl = Named & { ingress: Config[]; egress: Config[] };

interface Lease {
  hostname: string;
  address: string;
  hwaddr: string;
  type: string;
  location: string;
}

interface Forward {
  listen_address: string;
  location: string;
  config: Config;
  ports: Config[];
}

function CreateNetwork(): JSX.Element {
  const tables = useKeyTables();
  const project = useProject();
  const types = Object.keys(tables ?? {})
    .flatMap((table) => TYPE_TABLE.exec(table)?.[1] ?? [])
    .sort();
  const create = async ({ name, type, config: text }: Record<"name" | "type" | "config", string>): Promise<unknown> => {
    const config = parseConfig(text);
    const body = { name, type, config };
    if (type === OVN) {
      return change("POST", apiUrl("/networks", { project }), body); // the only type that a project can own
    }
    return type === OVERLAY
      ? change("POST", apiUrl("/networks"), { name, type: "bridge", config: { ...config, "bridge.mode": OVERLAY } })
      : createOnAllMembers("/networks", body, memberKeyTest(tables, `network_${type}`));
  };
  return (
    <AskButton
      label="Create network"
      title="Create a network"
      button="Create"
      primary
      disabled={!tables}
      submit={create}
      fields={{
        name: NAME_FIELD,
        type: { label: "Type", choices: isClustered() ? [[OVERLAY, "overlay across all members"], ...types] : types },
        config: CONFIG_FIELD,
      }}
    />
  );
}

function AddRule({ name, url }: { name: string; url: string }): JSX.Element {
  return (
    <AskButton
      label="Add rule"
      title={`Add a rule to ${name}`}
      fields={{
        direction: { label: "Direction", choices: ["ingress", "egress"] },
        action: { label: "Action", choices: ["allow", "reject", "drop"] },
        protocol: { label: "Protocol", choices: [["", "any"], "tcp", "udp", "icmp4", "icmp6"] },
        source: { label: "Source", hint: "Addresses or subnets. Empty means any." },
        destination: { label: "Destination" },
        destination_port: { label: "Destination ports" },
      }}
      submit={async ({ direction, ...rule }) => {
        const { value: acl, etag } = await getTagged<Acl>(url);
        acl[direction === "egress" ? "egress" : "ingress"].push({ ...rule, state: "enabled" });
        return change("PUT", url, acl, etag);
      }}
    />
  );
}

function Acls(): JSX.Element {
  const project = useProject();
  const acls = useResource<Acl[]>(apiUrl("/network-acls", { project, recursion: 1 }), /^network-acl-/);
  const urlOf = (name: string): string => apiUrl(segments`/network-acls/${name}`, { project });
  return (
    <Card
      title="Firewall rules (ACLs)"
      actions={<CreateButton kind="ACL" url={apiUrl("/network-acls", { project })} />}
    >
      <ResourceTable
        from={acls}
        empty={["No ACLs", "Create one, and name it in a network's security.acls."]}
        columns={[
          nameColumn(),
          ["Ingress rules", (acl) => acl.ingress.length],
          ["Egress rules", (acl) => acl.egress.length],
          USED_BY,
        ]}
        actions={({ name }) => (
          <>
            <AddRule name={name} url={urlOf(name)} />
            <EditButton
              what={`ACL ${name}`}
              url={urlOf(name)}
              entity="network_acl"
              fields={["description", "ingress", "egress", "config"]}
            />
            <DeleteButton what={`ACL ${name}`} url={urlOf(name)} />
          </>
        )}
      />
    </Card>
  );
}

function Networks(): JSX.Element {
  const project = useProject();
  const all = useResource<Network[]>(apiUrl("/networks", { project, recursion: 1 }), /^network-/);
  const managed = { ...all, value: all.value?.filter((network) => network.managed) };
  const urlOf = (name: string): string => apiUrl(segments`/networks/${name}`, { project });
  return (
    <Page title="Networks" actions={<CreateNetwork />}>
      <Card title="Managed networks">
        <ResourceTable
          from={managed}
          empty={["No managed networks", "Create one to give instances addresses and names."]}
          columns={[
            nameColumn((network) => link("networks", network.name)),
            ["Type", (network) => (network.config["bridge.mode"] === OVERLAY ? OVERLAY : network.type)],
            ["IPv4", (network) => network.config["ipv4.address"]],
            ["IPv6", (network) => network.config["ipv6.address"]],
            ["Status", (network) => <Status text={network.status} />],
            USED_BY,
          ]}
          actions={({ name, type }) =>
            viewsServer() && (
              <>
                <EditButton
                  what={`network ${name}`}
                  url={urlOf(name)}
                  entity={`network_${type}`}
                  fields={["description", "config"]}
                />
                <DeleteButton what={`network ${name}`} url={urlOf(name)} />
              </>
            )
          }
        />
      </Card>
      {viewsServer() && <Acls />}
    </Page>
  );
}

function Forwards({ network, project }: { network: string; project: string }): JSX.Element {
  const path = segments`/networks/${network}/forwards`;
  const forwards = useResource<Forward[]>(apiUrl(path, { project, recursion: 1 }), /^network-forward-/);
  const urlOf = ({ listen_address: address, location }: Forward): string =>
    apiUrl(path + segments`/${address}`, { project, target: isClustered() ? location : "" });
  const describe = (port: Config): string =>
    `${port.protocol} ${port.listen_port} → ${port.target_address}:${port.target_port || port.listen_port}`;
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
            listen_address: { label: "Listen address", required: true },
            protocol: { label: "Protocol", choices: ["tcp", "udp"] },
            listen_port: { label: "Listen ports", required: true },
            target_address: { label: "Target address", required: true },
            target_port: { label: "Target ports", hint: "Empty means the same as the listen ports." },
            target: { label: "Member", choices: [["", "All members"], ...members.value.map((one) => one.server_name)] },
          }}
          submit={({ listen_address, target, ...port }) =>
            change("POST", apiUrl(path, { project, target }), { listen_address, ports: [port] })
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
            />
            <DeleteButton what={`forward ${forward.listen_address}`} url={urlOf(forward)} />
          </>
        )}
      />
    </Card>
  );
}

function NetworkDetails({ name }: { name: string }): JSX.Element {
  const project = useProject();
  const network = useResource<Network>(apiUrl(segments`/networks/${name}`, { project }));
  const routed = network.value?.type === "bridge" || network.value?.type === OVN;
  const leases = useResource<Lease[]>(
    routed ? apiUrl(segments`/networks/${name}/leases`, { project }) : "",
    /^instance-/,
    LEASE_POLL_MS,
  );
  return (
    <Page title={name} parent={["Networks", link("networks")]}>
      <Card title="Leases">
        <ResourceTable
          from={routed ? leases : { ...network, value: network.value && [] }}
          empty={["No leases", "Instances on a bridge appear here once they have an address."]}
          columns={[
            ["Name", (lease) => lease.hostname],
            ["Address", (lease) => <span class="mono">{lease.address}</span>],
            ["MAC address", (lease) => <span class="mono">{lease.hwaddr}</span>],
            ["Type", (lease) => lease.type],
            isClustered() && ["Member", (lease) => lease.location],
          ]}
        />
      </Card>
      {routed && viewsServer() && <Forwards network={name} project={project} />}
    </Page>
  );
}

export function NetworksScreen({ name }: { name?: string }): JSX.Element {
  return name ? <NetworkDetails name={name} /> : <Networks />;
}
