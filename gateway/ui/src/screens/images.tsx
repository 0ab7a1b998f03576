/** The images of a project. */
import type { JSX } from "preact";

import { Card, Page, ResourceTable, Tags } from "../components/basics";
import { bulkDelete } from "../components/collection";
import { AskButton, DeleteButton } from "../components/dialog";
import { EditButton } from "../components/editor";
import { UploadButton } from "../components/feedback";
import { apiUrl, change, segments } from "../data/api";
import { command, formatBytes, formatTime, MACHINE, shortName, typeName } from "../data/format";
import { useResource } from "../data/resource";
import { useProject } from "../data/session";
import type { CreateImageAliasRequest, CreateImageRequest, Image, UpdateImageRequest } from "../data/types";

/** The server of the command-line clients' remote `images:`. */
export const DEFAULT_IMAGE_SERVER = "https://images.linuxcontainers.org";

export const TYPE_CHOICES = ["container", MACHINE].map((type): [string, string] => [type, typeName(type)]);

function imageName({ aliases, update_source: source, properties, type }: Image): string {
  const name = aliases[0]?.name ?? (source?.alias || properties.description) ?? "";
  return type === MACHINE ? `${name} (virtual machine)` : name;
}

/** Images without a name of their own are told apart by their fingerprints. */
export function imageChoices(images: Image[]): [string, string][] {
  const names = images.map(imageName);
  return images.map(({ fingerprint }, index) => {
    const name = names[index] ?? "";
    const isUnique = name !== "" && names.indexOf(name) === names.lastIndexOf(name);
    return [fingerprint, isUnique ? name : `${name} ${shortName(fingerprint)}`.trim()];
  });
}

function ImageActions({ image: { fingerprint }, project }: { image: Image; project: string }): JSX.Element {
  const url = apiUrl(segments`/images/${fingerprint}`, { project });
  const what = `image ${shortName(fingerprint)}`;
  return (
    <>
      <AskButton
        label="Add alias"
        title={`Add an alias to ${what}`}
        fields={{ name: { label: "Alias", required: true, names: ["alias", "name"] } }}
        command={({ name }) => command`image alias create ${name} ${shortName(fingerprint)} --project ${project}`}
        submit={({ name }) =>
          change<CreateImageAliasRequest>("POST", apiUrl("/images/aliases", { project }), { name, target: fingerprint })
        }
      />
      <EditButton<UpdateImageRequest>
        what={what}
        url={url}
        entity=""
        fields={["public", "auto_update", "expires_at", "profiles", "properties"]}
      />
      <DeleteButton what={what} url={url} />
    </>
  );
}

export function ImagesScreen(): JSX.Element {
  const project = useProject();
  const url = apiUrl("/images", { project });
  const images = useResource<Image[]>(apiUrl("/images", { project, recursion: 1 }), /^image-/);
  return (
    <Page
      title="Images"
      actions={
        <>
          <UploadButton
            label="Upload"
            upload={(files) => Promise.all(files.map((file) => change("POST", url, file)))}
          />
          <AskButton
            label="Download from a server"
            button="Download"
            title="Download an image from a server"
            primary
            fields={{
              server: { label: "Image server", initial: DEFAULT_IMAGE_SERVER, required: true },
              protocol: { label: "Protocol", choices: ["simplestreams", "lxd", "oci"] },
              alias: { label: "Alias", hint: "For example, debian/12.", required: true },
              image_type: { label: "Type", choices: TYPE_CHOICES },
              certificate: { label: "Private certificate authority", hint: "In PEM. Usually empty.", multiline: true },
            }}
            submit={({ server, protocol, alias, image_type, certificate }) =>
              change<CreateImageRequest>("POST", url, {
                source: { type: "image", mode: "pull", server, protocol, alias, image_type, certificate },
              })
            }
          />
        </>
      }
    >
      <Card title={`Project ${project}`}>
        <ResourceTable
          from={images}
          empty={["No images", "Download one from an image server, or upload a tarball."]}
          columns={[
            [
              "Image",
              (image) => (
                <>
                  {image.properties.description || image.update_source?.alias}
                  <small>
                    {[shortName(image.fingerprint), image.properties.description && image.update_source?.alias]
                      .filter(Boolean)
                      .join(", ")}
                  </small>
                </>
              ),
            ],
            ["Aliases", (image) => <Tags names={image.aliases.map(({ name }) => name)} />],
            ["Type", (image) => typeName(image.type)],
            ["Size", (image) => formatBytes(image.size)],
            ["Access", (image) => (image.public ? "public" : "private") + (image.cached ? ", cached" : "")],
            ["Added", (image) => formatTime(image.uploaded_at)],
          ]}
          bulk={bulkDelete<Image>(
            "image",
            (image) => imageName(image) || shortName(image.fingerprint),
            ({ fingerprint }) => apiUrl(segments`/images/${fingerprint}`, { project }),
          )}
          actions={(image) => <ImageActions image={image} project={project} />}
        />
      </Card>
    </Page>
  );
}
