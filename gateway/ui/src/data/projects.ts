/** What the configuration of a project means for its users. */
import { apiUrl, post } from "./api";
import { encodeToken } from "./format";
import { useResource } from "./resource";
import type { Config, CreateCertificateRequest, Operation, Project } from "./types";

export const ADDRESSES_KEY = "restricted.networks.addresses";

export function splitList(text = ""): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** Undefined until it is loaded, and for a project that the user cannot see. */
export function useProjectConfig(project: string): Config | undefined {
  const { value } = useResource<Project[]>(apiUrl("/projects", { recursion: 1 }), /^project-/);
  return value?.find(({ name }) => name === project)?.config;
}

/** Without a list of projects, the token makes an administrator. */
export async function createTrustToken(name: string, projects?: string[]): Promise<string> {
  const operation = await post<Operation, CreateCertificateRequest>(apiUrl("/certificates"), {
    type: "client",
    token: true,
    name,
    projects: projects ?? [],
    restricted: projects !== undefined,
  });
  return encodeToken("client_name", name, operation.metadata);
}
