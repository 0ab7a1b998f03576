/** One member: its state, usage, pools and instances. */
import type { JSX } from "preact";

import { Card, Empty, Facts, Notice, Page, Status, Table, Tags } from "../../components/basics";
import { AmountMeter } from "../../components/charts";
import { EditButton } from "../../components/editor";
import { UsageHistory } from "../../components/history";
import { apiUrl, segments } from "../../data/api";
import { useCapacities } from "../../data/capacity";
import { formatDuration, formatTime, typeName } from "../../data/format";
import { instances } from "../../data/instances";
import { viewsServer } from "../../data/roles";
import { link } from "../../data/route";
import { isAdministrator, isDown, members } from "../../data/session";
import { useOutage, useStatus } from "../../data/status";
import { useStore } from "../../data/store";
import type { Member, UpdateMemberRequest } from "../../data/types";
import { MaintenanceButton } from "./maintenance";
import { RebootButton, RebootNotice } from "./reboot";
import { RemoveButton } from "./removal";

const INSTANCES_PER_PAGE = 100;
const ROLE_NAMES: Record<string, string> = {
  "database-leader": "leader",
  database: "voter",
  "database-standby": "stand-by",
};

export function Roles({ member }: { member: Member }): JSX.Element {
  const hasLeader = !useOutage();
  const roles = member.roles.filter((role) => hasLeader || role !== "database-leader");
  return <Tags names={roles.map((role) => ROLE_NAMES[role] ?? role)} />;
}

/** An evacuated member keeps that status when it is offline. */
export function MemberStatus({ member }: { member: Member }): JSX.Element {
  const hasOutage = useOutage() !== "";
  const present = useStatus()?.members.find(({ name }) => name === member.server_name);
  return (
    <>
      {isDown(member) && member.status !== "Offline" && <Status text="Offline" />} <Status text={member.status} />
      {hasOutage && present && <small>{present.state === "silent" ? "Does not answer now" : "Answers now"}</small>}
    </>
  );
}

export function messageAbout({ message, last_heard_at: heard }: Member): string {
  return heard ? `Last heard: ${formatTime(heard)}` : message;
}

export function MemberActions({ member }: { member: Member }): JSX.Element {
  const name = member.server_name;
  return (
    <>
      {isAdministrator() && <MaintenanceButton member={member} />}
      <EditButton<UpdateMemberRequest>
        what={name}
        url={apiUrl(segments`/cluster/members/${name}`)}
        entity="cluster"
        fields={["description", "failure_domain", "roles", "groups", "config"]}
      />
    </>
  );
}

function Instances({ member }: { member: Member }): JSX.Element {
  const own = [...(useStore(instances).value?.values() ?? [])].filter((one) => one.location === member.server_name);
  return (
    <Card title="Instances">
      <Table
        rows={own}
        pageSize={INSTANCES_PER_PAGE}
        empty={["No instances", "This member has none."]}
        columns={[
          ["Name", ({ project, name }) => <a href={link("instances", project, name)}>{name}</a>],
          ["Project", (instance) => instance.project],
          ["Type", (instance) => typeName(instance.type)],
          ["Status", (instance) => <Status text={isDown(member) ? "Offline" : instance.status} />],
        ]}
      />
    </Card>
  );
}

export function MemberScreen({ name }: { name: string }): JSX.Element {
  const all = useStore(members);
  const member = all.find((one) => one.server_name === name);
  const capacity = useCapacities(member ? [name] : [])[name];
  const parent: [string, string] = ["Cluster", link("cluster")];
  if (!member) {
    return (
      <Page title={name} parent={parent}>
        {all.length > 0 && <Empty title="Member not found">It may have been renamed or removed.</Empty>}
      </Page>
    );
  }
  const pools = Object.entries(capacity?.storage_pools ?? {});
  return (
    <Page
      title={name}
      parent={parent}
      badge={<MemberStatus member={member} />}
      actions={
        viewsServer() && (
          <>
            <MemberActions member={member} />
            {!isDown(member) && <RebootButton member={name} />}
            <RemoveButton name={name} />
          </>
        )
      }
    >
      {member.status !== "Online" && <Notice tone="warn">{messageAbout(member)}</Notice>}
      <RebootNotice />
      <Card title="Details">
        <Facts
          rows={[
            ["Cluster address", member.url],
            ["Roles", member.roles.length > 0 && <Roles member={member} />],
            ["Groups", member.groups.length > 0 && <Tags names={member.groups} />],
            ["Failure domain", member.failure_domain],
            ["Uptime of the host", capacity?.sysinfo && formatDuration(capacity.sysinfo.uptime)],
            ["Load", capacity?.sysinfo?.load_averages.map((load) => load.toFixed(2)).join(", ")],
            ["CPU threads", capacity?.resources?.cpu?.total],
            ["Memory", capacity?.resources && <AmountMeter amount={capacity.resources.memory} />],
            ...pools.map(([pool, { space }]): [string, JSX.Element] => [
              `Pool ${pool}`,
              <AmountMeter amount={space} />,
            ]),
          ]}
        />
      </Card>
      {viewsServer() && !isDown(member) && (
        <UsageHistory member url={(range) => apiUrl("/history", { target: name, range })} />
      )}
      <Instances member={member} />
    </Page>
  );
}
