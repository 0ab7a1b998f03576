/** Groups and their roles, identities, and the groups of the identity provider. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Notice, Page, ResourceTable, Search, Status, Tabs, Tags } from "../components/basics";
import { CreateButton, NAME_FIELD } from "../components/collection";
import { AskButton, DeleteButton } from "../components/dialog";
import { Writable } from "../components/writable";
import { apiUrl, change, segments, update } from "../data/api";
import { command, plural, shortName } from "../data/format";
import { type Resource, useResource } from "../data/resource";
import { administers, permission, projectOf, viewsServer } from "../data/roles";
import { isAdministrator } from "../data/session";
import type {
  AuthGroup as Group,
  AuthGroupRequest,
  AuthIdentity as Identity,
  Permission,
  Project,
  ProviderGroup,
  ProviderGroupRequest,
  UpdateIdentityRequest,
  UpdateIdentityStateRequest,
} from "../data/types";

const ROWS_PER_PAGE = 100;
const CHANGES = /^(auth-group|identity|certificate|project)-/;

type GroupMember = Identity | ProviderGroup;
type MembershipRequest = UpdateIdentityRequest | ProviderGroupRequest;

function useList<T>(path: string): Resource<T[]> {
  return useResource<T[]>(apiUrl(path, { recursion: 1 }), CHANGES);
}

/** A card with the first rows that match a search, because these lists can have thousands. */
function SearchCard<T>(props: {
  title: string;
  from: Resource<T[]>;
  text: (row: T) => string[];
  create?: JSX.Element | false;
  children: (shown: Resource<T[]>) => JSX.Element;
}): JSX.Element {
  const { title, from, text, create, children } = props;
  const [search, setSearch] = useState("");
  const matching = from.value?.filter((row) => text(row).join(" ").toLowerCase().includes(search.toLowerCase()));
  return (
    <Card
      title={title}
      actions={
        <>
          <Search label={`Search ${title.toLowerCase()}`} value={search} onChange={setSearch} />
          {create}
        </>
      }
    >
      {children({ ...from, value: matching })}
    </Card>
  );
}

function describe(one: Permission): string {
  return `${one.entitlement} of ${projectOf(one) ? `project ${projectOf(one)}` : "the server"}`;
}

async function grant(url: string, project: string, role: string): Promise<void> {
  await change<AuthGroupRequest>("PATCH", url, { permissions: [permission(project, role)] });
}

function withdraw(url: string, described: string): Promise<unknown> {
  return update<Group, AuthGroupRequest>(url, ({ description, permissions }) => ({
    description,
    permissions: permissions.filter((one) => describe(one) !== described),
  }));
}

function GroupActions({ group, projects }: { group: Group; projects: string[] }): JSX.Element {
  const url = apiUrl(segments`/auth/groups/${group.name}`);
  const own = group.permissions.filter((one) => (projectOf(one) ? administers(projectOf(one)) : isAdministrator()));
  return (
    <>
      <AskButton
        label="Grant"
        title={`Grant a role to ${group.name}`}
        fields={{
          project: {
            label: "Where",
            choices: [
              ...projects.map((name): [string, string] => [name, `Project ${name}`]),
              ...(isAdministrator() ? [["", "The whole server"] satisfies [string, string]] : []),
            ],
          },
          role: { label: "Role", choices: ["viewer", "operator", "admin"], hint: "The server has no operators." },
        }}
        command={({ project, role }) =>
          project
            ? command`auth group permission add ${group.name} project ${project} ${role}`
            : command`auth group permission add ${group.name} server ${role}`
        }
        submit={({ project, role }) => grant(url, project, role)}
      />
      <AskButton
        label="Withdraw"
        title={`Withdraw a role from ${group.name}`}
        text="Terminals and transfers that depend on the role end."
        danger
        disabled={own.length === 0}
        fields={{ role: { label: "Role", choices: own.map(describe) } }}
        submit={({ role }) => withdraw(url, role)}
      />
      {isAdministrator() && <DeleteButton what={`group ${group.name}`} url={url} />}
    </>
  );
}

function Groups(): JSX.Element {
  const projects = (useList<Project>("/projects").value ?? []).map(({ name }) => name).filter(administers);
  return (
    <SearchCard
      title="Groups"
      from={useList<Group>("/auth/groups")}
      text={(group) => [group.name, group.description, ...group.permissions.map(describe)]}
      create={isAdministrator() && <CreateButton<AuthGroupRequest> kind="group" url={apiUrl("/auth/groups")} />}
    >
      {(shown) => (
        <ResourceTable
          from={shown}
          pageSize={ROWS_PER_PAGE}
          empty={["No groups", "Roles are granted to groups, which users and restricted certificates join."]}
          columns={[
            [
              "Name",
              (group) => (
                <>
                  <strong>{group.name}</strong>
                  <small>{group.description}</small>
                </>
              ),
            ],
            ["Roles", (group) => <Tags names={group.permissions.map(describe)} />],
            viewsServer() && ["Members", (group) => plural(Object.values(group.identities).flat().length, "member")],
            viewsServer() && ["Provider groups", (group) => <Tags names={group.identity_provider_groups} />],
          ]}
          actions={(group) => <GroupActions group={group} projects={projects} />}
        />
      )}
    </SearchCard>
  );
}

function MembershipActions({ member, url, all }: { member: GroupMember; url: string; all?: Group[] }): JSX.Element {
  const others = (all ?? []).map(({ name }) => name).filter((name) => !member.groups.includes(name));
  const leave = ({ group }: { group: string }): Promise<unknown> =>
    update<GroupMember, MembershipRequest>(url, ({ groups }) => ({ groups: groups.filter((name) => name !== group) }));
  return (
    <>
      <AskButton
        label="Add to group"
        title={`Add ${member.name} to a group`}
        disabled={others.length === 0}
        fields={{ group: { label: "Group", choices: others } }}
        submit={({ group }) => change<MembershipRequest>("PATCH", url, { groups: [group] })}
      />
      <AskButton
        label="Remove from group"
        title={`Remove ${member.name} from a group`}
        disabled={member.groups.length === 0}
        fields={{ group: { label: "Group", choices: member.groups } }}
        submit={leave}
      />
    </>
  );
}

function IdentityActions({ identity, groups }: { identity: Identity; groups?: Group[] }): JSX.Element {
  const { authentication_method: method, id, name, blocked, type } = identity;
  const url = apiUrl(segments`/auth/identities/${method}/${id}`);
  const [label, action] = blocked ? ["Unblock", "unblock"] : ["Block", "block"];
  return (
    <>
      {!type.includes("unrestricted") && <MembershipActions member={identity} url={url} all={groups} />}
      <AskButton
        label={label}
        title={`${label} ${name}?`}
        text={blocked ? undefined : "All its requests are refused at once, and its terminals and transfers end."}
        danger={!blocked}
        command={() => command`auth identity ${action} ${`${method}/${id}`}`}
        submit={() => change<UpdateIdentityStateRequest>("PUT", `${url}/state`, { action })}
      />
      {method === "oidc" && !blocked && <DeleteButton what={`the record of ${name}`} url={url} />}
    </>
  );
}

function Identities(): JSX.Element {
  const groups = useList<Group>("/auth/groups").value;
  return (
    <SearchCard
      title="Identities"
      from={useList<Identity>("/auth/identities")}
      text={(one) => [one.name, one.id, ...one.groups]}
    >
      {(shown) => (
        <ResourceTable
          from={shown}
          pageSize={ROWS_PER_PAGE}
          empty={["No identities", "Trusted certificates appear here, and OIDC users after their first login."]}
          columns={[
            [
              "Name",
              (one) => (
                <>
                  <strong>{one.name}</strong>
                  <small>{shortName(one.id)}</small>
                </>
              ),
            ],
            ["Type", (one) => one.type],
            ["Groups", (one) => <Tags names={one.groups} />],
            ["Status", (one) => <Status text={one.blocked ? "Blocked" : "Active"} />],
          ]}
          actions={(one) => <IdentityActions identity={one} groups={groups} />}
        />
      )}
    </SearchCard>
  );
}

function ProviderGroups(): JSX.Element {
  const path = "/auth/identity-provider-groups";
  const groups = useList<Group>("/auth/groups").value;
  const urlOf = (name: string): string => apiUrl(path + segments`/${name}`);
  return (
    <SearchCard
      title="Provider groups"
      from={useList<ProviderGroup>(path)}
      text={(one) => [one.name, ...one.groups]}
      create={
        <AskButton
          label="Create provider group"
          title="Create a provider group"
          button="Create"
          primary
          fields={{ name: { ...NAME_FIELD, hint: "As it appears in the token's claim that oidc.groups.claim names." } }}
          submit={({ name }) => change<ProviderGroupRequest>("POST", apiUrl(path), { name })}
        />
      }
    >
      {(shown) => (
        <ResourceTable
          from={shown}
          pageSize={ROWS_PER_PAGE}
          empty={["No provider groups", "They put all users of a group at the identity provider into groups here."]}
          columns={[
            ["Name", (one) => <strong>{one.name}</strong>],
            ["Groups", (one) => <Tags names={one.groups} />],
          ]}
          actions={(one) => (
            <>
              <MembershipActions member={one} url={urlOf(one.name)} all={groups} />
              <DeleteButton what={`provider group ${one.name}`} url={urlOf(one.name)} />
            </>
          )}
        />
      )}
    </SearchCard>
  );
}

export function RolesScreen({ tab }: { tab: string }): JSX.Element {
  const shown = viewsServer() ? tab : "groups";
  return (
    <Page title="Roles">
      {viewsServer() ? (
        <Tabs base={["roles"]} names={["Groups", "Identities", "Provider groups"]} current={tab} />
      ) : (
        <Notice tone="good">You see and grant only the roles in the projects that you administer.</Notice>
      )}
      {shown === "identities" && <Identities />}
      {shown === "provider-groups" && <ProviderGroups />}
      {shown === "groups" && (
        <Writable value={administers()}>
          <Groups />
        </Writable>
      )}
    </Page>
  );
}
