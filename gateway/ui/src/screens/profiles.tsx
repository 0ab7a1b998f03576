/** The profiles of a project. */
import type { JSX } from "preact";

import { Card, Page, ResourceTable, Tags } from "../components/basics";
import { CreateButton, USED_BY, nameColumn } from "../components/collection";
import { DeleteButton } from "../components/dialog";
import { EditButton } from "../components/editor";
import { apiUrl, segments } from "../data/api";
import { useResource } from "../data/resource";
import { useProject } from "../data/session";
import type { CreateProfileRequest, Profile, UpdateProfileRequest } from "../data/types";

export function ProfilesScreen(): JSX.Element {
  const project = useProject();
  const profiles = useResource<Profile[]>(apiUrl("/profiles", { project, recursion: 1 }), /^profile-/);
  const urlOf = (name: string): string => apiUrl(segments`/profiles/${name}`, { project });
  return (
    <Page
      title="Profiles"
      actions={<CreateButton<CreateProfileRequest> kind="profile" url={apiUrl("/profiles", { project })} />}
    >
      <Card title={`Project ${project}`}>
        <ResourceTable
          from={profiles}
          empty={["No profiles", "A profile holds configuration that instances share."]}
          columns={[
            nameColumn(),
            ["Keys", (profile) => <Tags names={Object.keys(profile.config)} />],
            ["Devices", (profile) => <Tags names={Object.keys(profile.devices)} />],
            USED_BY,
          ]}
          actions={({ name }) => (
            <>
              <EditButton<UpdateProfileRequest>
                what={`profile ${name}`}
                url={urlOf(name)}
                entity="instance"
                project={project}
                fields={["description", "config", "devices"]}
              />
              {name !== "default" && <DeleteButton what={`profile ${name}`} url={urlOf(name)} />}
            </>
          )}
        />
      </Card>
    </Page>
  );
}
