/** Exposes ports of instances, lists them, and withdraws them. The server builds the load balancers. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Notice, ResourceTable, Search, Status } from "../../components/basics";
import { AskButton, Dialog, DialogButton, Field } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { apiUrl, change } from "../../data/api";
import { type Endpoint, endpointOf, useExposures, usePorts } from "../../data/exposures";
import { shellWord } from "../../data/format";
import { instances } from "../../data/instances";
import { isTrue } from "../../data/keys";
import { ADDRESSES_KEY, splitList, useProjectConfig } from "../../data/projects";
import { link } from "../../data/route";
import { isAdministrator } from "../../data/session";
import { useStore } from "../../data/store";
import type {
  ExposeInstancesRequest,
  Exposure,
  Instance,
  InstancePort,
  UnexposeInstancesRequest,
} from "../../data/types";

const CHOICES_SHOWN = 50;

interface Scope {
  project: string;
  /** Without a network, the server finds the one that the instances have in common. */
  network?: string;
}

function isAttached({ expanded_devices: devices }: Instance, network: string): boolean {
  return Object.values(devices).some(({ type, ...nic }) => type === "nic" && (nic.network ?? nic.parent) === network);
}

function InstancePicker(props: Scope & { chosen: string[]; onChange: (names: string[]) => void }): JSX.Element {
  const { project, network, chosen, onChange } = props;
  const [first] = useState(new Set(chosen));
  const [search, setSearch] = useState("");
  const all = [...(useStore(instances).value?.values() ?? [])]
    .filter((one) => one.project === project && (!network || isAttached(one, network)))
    .map(({ name }) => name)
    .sort((a, b) => Number(first.has(b)) - Number(first.has(a)) || a.localeCompare(b));
  const found = all.filter((name) => name.includes(search));
  const toggle = (name: string): void =>
    onChange(chosen.includes(name) ? chosen.filter((other) => other !== name) : [...chosen, name]);
  return (
    <fieldset>
      <legend>Instances that share the connections</legend>
      {all.length > CHOICES_SHOWN && <Search label="Find an instance" value={search} onChange={setSearch} />}
      <div class="catalog">
        {found.slice(0, CHOICES_SHOWN).map((name) => (
          <label key={name} class="choice">
            <input type="checkbox" aria-label={name} checked={chosen.includes(name)} onChange={() => toggle(name)} />
            {name}
          </label>
        ))}
      </div>
      {found.length > CHOICES_SHOWN && <small>Search to find the other {found.length - CHOICES_SHOWN}.</small>}
      {all.length === 0 && <small>No instance of the project {project} is on this network.</small>}
    </fieldset>
  );
}

function portNumber(label: string, text: string): number {
  const port = Number(text);
  if (port < 1 || port > 65535) {
    throw new Error(`${label} must be from 1 to 65535`);
  }
  return port;
}

function ExposeDialog({ project, network, names }: Scope & { names: string[] }): JSX.Element {
  const [chosen, setChosen] = useState(names);
  const [form, setForm] = useState({ address: "", port: "", target: "", protocol: "tcp" });
  const bind = (field: keyof typeof form) => ({
    value: form[field],
    onChange: (value: string) => setForm({ ...form, [field]: value.trim() }),
  });
  const { port, target, protocol } = form;
  const config = useProjectConfig(project);
  const assigned = splitList(config?.[ADDRESSES_KEY]);
  const needsAssigned = config !== undefined && !isAdministrator() && !isTrue(config["features.networks"]);
  const address = form.address || (needsAssigned ? (assigned[0] ?? "") : "");
  const mapping = `${port}${target && `:${target}`}${protocol === "tcp" ? "" : `/${protocol}`}`;
  const words = [...chosen, "--address", address, "--port", mapping, ...(network ? ["--network", network] : [])];
  const submit = async (): Promise<void> => {
    const listen = portNumber("The external port", port);
    await change<ExposeInstancesRequest>("POST", apiUrl("/exposures", { project }), {
      instances: chosen,
      network,
      listen_address: address,
      ports: [{ protocol, listen_port: listen, target_port: portNumber("The port of the instances", target || port) }],
    });
    notify(`Port ${port} of ${address} now leads to ${chosen.join(", ")}.`);
  };
  return (
    <Dialog
      title="Expose a port"
      button="Expose"
      incomplete={chosen.length === 0 || (needsAssigned && !address)}
      unsaved={form.address !== "" || port !== ""}
      command={address && port && `covey expose ${[...words, "--project", project].map(shellWord).join(" ")}`}
      submit={submit}
    >
      <InstancePicker {...{ project, network, chosen }} onChange={setChosen} />
      {needsAssigned && !address ? (
        <Notice tone="warn">The project has no address. Ask an administrator to add one to its {ADDRESSES_KEY}.</Notice>
      ) : (
        <Field
          label="External address"
          required
          names={["address", "listen_address"]}
          {...(needsAssigned
            ? { choices: assigned }
            : {
                suggestions: assigned,
                hint: "A free address of the hosts' LAN, which then fails over. On OVN, one in the uplink's routes.",
              })}
          {...bind("address")}
          value={address}
        />
      )}
      <div class="pair">
        <Field label="External port" required digits names={["external port", "listen_port"]} {...bind("port")} />
        <Field
          label="Port of the instances"
          placeholder="The same"
          digits
          names={["port of the instances", "target_port"]}
          {...bind("target")}
        />
      </div>
      <Field label="Protocol" choices={["tcp", "udp"]} {...bind("protocol")} />
    </Dialog>
  );
}

/** The instances must be in one project. */
export function ExposeButton({ targets }: { targets: Instance[] }): JSX.Element {
  const projects = [...new Set(targets.map(({ project }) => project))];
  return (
    <DialogButton label="Expose" disabled={projects.length !== 1}>
      <ExposeDialog project={projects[0] ?? ""} names={targets.map(({ name }) => name)} />
    </DialogButton>
  );
}

function UnexposeButton({ exposure }: { exposure: Endpoint }): JSX.Element {
  const { project, instance, listen_address: address, listen_port: ports, protocol } = exposure;
  // A load balancer that was built by hand can have a list of ports, which the server withdraws only as a whole.
  const isSingle = /^\d+$/.test(ports);
  const what = isSingle ? endpointOf(exposure) : `All ports of ${address}`;
  return (
    <AskButton
      label="Unexpose"
      title={`Unexpose ${instance}?`}
      text={`${what} will no longer lead to ${instance}. The address is released with its last port.`}
      danger
      submit={() =>
        change<UnexposeInstancesRequest>("POST", apiUrl("/exposures/undo", { project }), {
          instances: [instance],
          listen_address: address,
          ports: isSingle ? [{ protocol, listen_port: Number(ports) }] : [],
        })
      }
    />
  );
}

function Health({ exposure: { health } }: { exposure: Endpoint }): JSX.Element {
  return (
    <>
      <Status text={health?.status ?? "unknown"} />
      {health?.reason && <small>{health.reason}</small>}
    </>
  );
}

function target({ project, instance, instance_missing: missing }: Exposure): JSX.Element {
  return missing ? (
    <>
      {instance}
      <small>Deleted. A port that was kept will lead to the next instance with this name.</small>
    </>
  ) : (
    <a href={link("instances", project, instance)}>{instance}</a>
  );
}

const NO_PORTS = <span class="muted">None. Expose a port to make it reachable from outside the cluster.</span>;

/** The ports of one network's load balancers. */
export function ExposuresCard({ project, network }: Required<Scope>): JSX.Element | null {
  const { value, error } = useExposures({ project });
  const rows = value
    ?.filter((one) => one.network === network)
    .map((one) => ({ ...one, id: `${endpointOf(one)} ${one.backend}` }));
  return (
    <Card
      title="Exposed ports"
      actions={
        <DialogButton label="Expose">
          <ExposeDialog project={project} network={network} names={[]} />
        </DialogButton>
      }
    >
      {rows?.length === 0 && !error ? (
        NO_PORTS
      ) : (
        <ResourceTable
          from={{ value: rows, error }}
          empty={["No exposed ports", ""]}
          columns={[
            ["External address", (one) => <span class="mono nowrap">{endpointOf(one)}</span>],
            ["Instance", target],
            ["Leads to port", (one) => one.target_port],
            ["Health", (one) => <Health exposure={one} />],
          ]}
          actions={(one) => <UnexposeButton exposure={one} />}
        />
      )}
    </Card>
  );
}

function externalAddress(port: InstancePort): JSX.Element {
  const { type, listen_address: address, listen_port: ports, location } = port;
  const isWildcard = type === "proxy" && ["0.0.0.0", "::"].includes(address);
  const remarks = [
    isWildcard ? `every address of ${location || "the host"}` : location && `only on ${location}`,
    !ports && "every port that has no other target",
  ];
  return (
    <>
      <span class="mono nowrap">{endpointOf(port)}</span>
      <small>{remarks.filter(Boolean).join("; ")}</small>
    </>
  );
}

/** Names the object that opens the port, which is where the port can be closed. */
function opener({ type, project, instance, device, profile }: InstancePort): JSX.Element | string {
  if (type !== "proxy") {
    return type === "forward" ? "Forward" : "Load balancer";
  }
  return profile ? (
    <a href={link("profiles")}>
      Device {device} of profile {profile}
    </a>
  ) : (
    <a href={link("instances", project, instance, "configuration")}>Device {device}</a>
  );
}

/** Every port that leads to one instance. */
export function PortsCard({ project, instance }: { project: string; instance: string }): JSX.Element | null {
  const { value, error } = usePorts({ project, instance, health: "true" });
  const isBalanced = ({ type }: InstancePort): boolean => type === "load-balancer";
  return (
    <Card
      title="Exposed ports"
      actions={
        <DialogButton label="Expose">
          <ExposeDialog project={project} names={[instance]} />
        </DialogButton>
      }
    >
      {value?.warnings.map((text) => (
        <Notice key={text} tone="warn">
          This list may be incomplete. {text}
        </Notice>
      ))}
      {value?.ports.length === 0 && !error ? (
        value.warnings.length === 0 && NO_PORTS
      ) : (
        <ResourceTable
          from={{ value: value?.ports, error }}
          empty={["No exposed ports", ""]}
          columns={[
            ["External address", externalAddress],
            ["Leads to port", (one) => one.target_port || one.target_socket || "the same"],
            ["Opened by", opener],
            ["Network", ({ network }) => network && <a href={link("networks", network)}>{network}</a>],
            Boolean(value?.ports.some(isBalanced)) && ["Health", (one) => isBalanced(one) && <Health exposure={one} />],
          ]}
          actions={(one) => isBalanced(one) && <UnexposeButton exposure={one} />}
        />
      )}
    </Card>
  );
}
