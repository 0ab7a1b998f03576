/** One instance: its header, its tabs, and the overview. */
import type { JSX } from "preact";

import { Card, Empty, Facts, Loaded, Notice, Page, Status, Tabs, Tags } from "../../components/basics";
import { Graph } from "../../components/charts";
import { AskButton } from "../../components/dialog";
import { InlineEditor } from "../../components/editor";
import type { Inherited } from "../../components/key_form";
import { SavedStates } from "../../components/saved_states";
import { Verdicts } from "../../components/verdicts";
import { Writable } from "../../components/writable";
import { apiUrl, change } from "../../data/api";
import { command, formatBytes, formatPercent, formatTime, typeName } from "../../data/format";
import { instanceKey, instanceUrl, instances, isActive } from "../../data/instances";
import { useResource } from "../../data/resource";
import { operates } from "../../data/roles";
import { link, navigate } from "../../data/route";
import { isClustered, isOffline, members } from "../../data/session";
import { useStore } from "../../data/store";
import type { Instance, Placement, Profile } from "../../data/types";
import { addressesOf, useUsage } from "../../data/usage";
import { Files } from "./files";
import { PowerActions } from "./power";
import { MachineScreen } from "./screen";
import { Console, Shell } from "./terminal";

const TABS = ["Overview", "Terminal", "Console", "Screen", "Files", "Snapshots", "Configuration"];
/** These tabs enter the instance, which needs its member and the role operator. */
const ENTER = ["terminal", "console", "screen", "files"];
const MIB = 1 << 20;

function UsageCard(props: {
  title: string;
  samples?: number[];
  floor: number;
  format: (n: number) => string;
}): JSX.Element {
  const { title, samples = [], floor, format } = props;
  const last = samples.at(-1);
  return (
    <Card title={title} actions={<strong>{last === undefined ? "–" : format(last)}</strong>}>
      <Graph samples={samples} floor={floor} />
      <small>{last === undefined ? "No samples yet" : `Peak in this graph: ${format(Math.max(...samples))}`}</small>
    </Card>
  );
}

function Overview({ instance }: { instance: Instance }): JSX.Element {
  const usage = useUsage([instance])(instance);
  const placement = useResource<Placement>(isClustered() ? instanceUrl(instance, "/placement") : "");
  const limits = Object.entries(instance.expanded_config).filter(([key]) => key.startsWith("limits."));
  return (
    <>
      <div class="grid">
        <UsageCard title="CPU" samples={usage?.cpu} floor={10} format={formatPercent} />
        <UsageCard title="Memory" samples={usage?.memory} floor={MIB} format={formatBytes} />
        <UsageCard title="Network" samples={usage?.traffic} floor={1024} format={(rate) => `${formatBytes(rate)}/s`} />
      </div>
      <Card title="Details">
        <Facts
          rows={[
            ["Description", instance.description],
            ["Type", instance.type && typeName(instance.type)],
            ["Project", instance.project],
            ["Member", isClustered() && instance.location],
            ["Addresses", usage && addressesOf(usage.state).join(", ")],
            ["Image", instance.config["image.description"]],
            ["Profiles", instance.profiles.length > 0 && <Tags names={instance.profiles} />],
            ["Limits", limits.length > 0 && <Tags names={limits.map((pair) => pair.join("="))} />],
            ["Processes", usage?.state.processes === -1 ? "Unknown: no guest agent runs" : usage?.state.processes],
            ["Created", formatTime(instance.created_at)],
          ]}
        />
      </Card>
      {isClustered() && (
        <Card
          title="Why it is on this member"
          actions={
            placement.value?.reason && <Tags names={[placement.value.reason, `by ${placement.value.decided_by}`]} />
          }
        >
          <Loaded from={placement}>{(value) => <Verdicts placement={value} />}</Loaded>
        </Card>
      )}
    </>
  );
}

function Configuration({ instance }: { instance: Instance }): JSX.Element {
  const profiles = useResource<Profile[]>(
    apiUrl("/profiles", { recursion: 1, project: instance.project }),
    /^profile-/,
  );
  const inherited: Inherited = {};
  const inheritedDevices = new Map<string, string>();
  for (const profile of instance.profiles) {
    const { config = {}, devices = {} } = profiles.value?.find(({ name }) => name === profile) ?? {};
    Object.entries(config).forEach(([key, value]) => (inherited[key] = { value, profile }));
    Object.keys(devices).forEach((name) => inheritedDevices.set(name, profile));
  }
  return (
    <InlineEditor
      title="Configuration"
      url={instanceUrl(instance)}
      entity="instance"
      inherited={inherited}
      fields={["description", "architecture", "ephemeral", "profiles", "config", "devices"]}
    >
      <Tags names={[...inheritedDevices].map(([name, profile]) => `device ${name} from ${profile}`)} />
    </InlineEditor>
  );
}

function MoveButton({ instance }: { instance: Instance }): JSX.Element {
  const others = useStore(members).filter((one) => one.status === "Online" && one.server_name !== instance.location);
  return (
    <AskButton
      label="Move"
      title={`Move ${instance.name}`}
      disabled={others.length === 0 || isActive(instance)}
      tooltip={isActive(instance) ? "Stop the instance to move it." : undefined}
      fields={{ target: { label: "Member", choices: others.map((one) => one.server_name) } }}
      command={({ target }) => command`move ${instance.name} --target ${target} --project ${instance.project}`}
      submit={({ target }) => change("POST", instanceUrl(instance, "", { target }), { migration: true })}
    />
  );
}

function TabContent({ instance, tab }: { instance: Instance; tab: string }): JSX.Element | null {
  if (ENTER.includes(tab) && !operates(instance.project)) {
    return <Notice>This needs the role operator in project {instance.project}.</Notice>;
  }
  if (ENTER.includes(tab) && isOffline(instance.location)) {
    return null;
  }
  switch (tab) {
    case "terminal":
      return <Shell instance={instance} />;
    case "console":
      return <Console instance={instance} />;
    case "screen":
      return <MachineScreen instance={instance} />;
    case "files":
      return <Files instance={instance} />;
    case "snapshots":
      return <SavedStates url={(suffix, query) => instanceUrl(instance, suffix, query)} />;
    case "configuration":
      return <Configuration instance={instance} />;
    default:
      return <Overview instance={instance} />;
  }
}

export function InstanceScreen({ project, name, tab }: { project: string; name: string; tab: string }): JSX.Element {
  const all = useStore(instances);
  useStore(members);
  const instance = all.value?.get(instanceKey({ project, name }));
  const parent: [string, string] = ["Instances", link("instances")];
  if (!instance) {
    return (
      <Page title={name} parent={parent}>
        <Loaded from={all}>
          {() => (
            <Empty title="Instance not found">It may have been renamed, moved to another project or deleted.</Empty>
          )}
        </Loaded>
      </Page>
    );
  }
  const offline = isOffline(instance.location);
  const writable = operates(project);
  const tabs = TABS.filter(
    (one) =>
      (one !== "Screen" || instance.type === "virtual-machine") && (writable || !ENTER.includes(one.toLowerCase())),
  );
  return (
    <Writable value={writable}>
      <Page
        title={name}
        parent={parent}
        badge={<Status text={offline ? "Offline" : instance.status} />}
        actions={
          <>
            {isClustered() && <MoveButton instance={instance} />}
            <PowerActions targets={[instance]} deleted={() => navigate("instances")} />
          </>
        }
      >
        {offline && (
          <Notice>Its member {instance.location} is offline, so the state of this instance is unknown.</Notice>
        )}
        <Tabs base={["instances", project, name]} names={tabs} current={tab} />
        <TabContent key={instanceKey(instance)} instance={instance} tab={tab} />
      </Page>
    </Writable>
  );
}
