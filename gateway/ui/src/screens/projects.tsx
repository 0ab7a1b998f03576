/** Projects, and how much of their limits they use. */
import type { JSX } from "preact";

import { Card, Page, ResourceTable, Tags } from "../components/basics";
import { Meter } from "../components/charts";
import { NAME_FIELD, USED_BY, nameColumn } from "../components/collection";
import { AskButton, DeleteButton } from "../components/dialog";
import { EditButton } from "../components/editor";
import { apiUrl, change, segments } from "../data/api";
import { formatBytes } from "../data/format";
import { isTrue } from "../data/keys";
import { ADDRESSES_KEY, splitList } from "../data/projects";
import { useResource } from "../data/resource";
import { viewsServer } from "../data/roles";
import { isAdministrator, selectedProject } from "../data/session";
import type { CreateProjectRequest, Project, ProjectState, UpdateProjectRequest } from "../data/types";
import { InviteButton, SetUpButton } from "./project_setup";

const DISK_PARTS: Record<string, string> = {
  "disk-sizes": "disks and volumes",
  "disk-states": "saved state",
  "disk-snapshots": "snapshots",
  "disk-replicas": "replicas",
  "disk-lost": "lost copies",
  "disk-backups": "backups",
  "disk-images": "images",
};

function Limits({ project }: { project: string }): JSX.Element {
  const { value, error } = useResource<ProjectState>(
    apiUrl(segments`/projects/${project}/state`),
    /^(project|image|instance|storage-volume)-(snapshot-|backup-)?(created|updated|deleted)/,
  );
  const parts = Object.entries(DISK_PARTS).flatMap(([key, label]) => {
    const bytes = value?.resources[key]?.Usage ?? 0;
    return bytes > 0 ? [`${label} ${formatBytes(bytes)}`] : [];
  });
  return (
    <>
      {error}
      {Object.entries(value?.resources ?? {})
        .filter(([, { Limit }]) => Limit >= 0)
        .map(([name, { Limit, Usage }]) => {
          const format = /^(memory|disk)/.test(name) ? formatBytes : String;
          return (
            <Meter key={name} used={Usage} total={Limit} label={`${name}: ${format(Usage)} of ${format(Limit)}`} />
          );
        })}
      {parts.length > 0 && <div class="muted">Disk space: {parts.join(", ")}</div>}
    </>
  );
}

function Actions(): JSX.Element {
  return (
    <>
      <AskButton
        label="Create project"
        title="Create project"
        button="Create"
        text="The project is empty, without images, a root disk or a network. “Set up project” makes one that is ready."
        fields={{ name: NAME_FIELD, description: { label: "Description" } }}
        submit={(body) => change<CreateProjectRequest>("POST", apiUrl("/projects"), body)}
      />
      <SetUpButton />
    </>
  );
}

export function ProjectsScreen(): JSX.Element {
  const projects = useResource<Project[]>(apiUrl("/projects", { recursion: 1 }), /^project-/);
  const urlOf = (name: string): string => apiUrl(segments`/projects/${name}`);
  const hasLimits = ({ config }: Project): boolean => Object.keys(config).some((key) => key.startsWith("limits."));
  return (
    <Page title="Projects" actions={isAdministrator() && <Actions />}>
      <Card title="Projects">
        <ResourceTable
          from={projects}
          empty={["No projects", "Ask an administrator for access to a project."]}
          columns={[
            nameColumn(),
            ["Restricted", (project) => (isTrue(project.config.restricted) ? "yes" : "no")],
            ["Limits", (project) => (hasLimits(project) ? <Limits project={project.name} /> : "none")],
            ["Addresses", (project) => <Tags names={splitList(project.config[ADDRESSES_KEY])} />],
            USED_BY,
          ]}
          actions={({ name, config }) =>
            viewsServer() && (
              <>
                {isTrue(config.restricted) && <InviteButton project={name} />}
                <EditButton<UpdateProjectRequest>
                  what={`project ${name}`}
                  url={urlOf(name)}
                  entity="project"
                  fields={["description", "config"]}
                />
                {name !== "default" && (
                  <DeleteButton
                    what={`project ${name}`}
                    url={urlOf(name)}
                    then={() => selectedProject.value === name && selectedProject.set("")}
                  />
                )}
              </>
            )
          }
        />
      </Card>
    </Page>
  );
}
