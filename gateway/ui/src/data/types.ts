/** The parts of the REST API's objects that the UI reads. proto/covey/v1 defines them. */

export type Config = Record<string, string>;
export type Devices = Record<string, Config>;

export interface Identity {
  trusted: boolean;
  name: string;
  restricted: boolean;
  projects: string[];
  login: boolean;
  oidc?: boolean;
}

export interface Server {
  environment: {
    addresses?: string[];
    server_name: string;
    server_clustered: boolean;
    storage_supported_drivers: { Name: string }[];
  };
}

/** An object with a name and configuration: a profile, project, pool, volume, network or ACL. */
export interface Named {
  name: string;
  description: string;
  config: Config;
  used_by: string[];
}

export interface Instance {
  name: string;
  project: string;
  description: string;
  type: string;
  status: string;
  location: string;
  architecture: string;
  ephemeral: boolean;
  /** A stopped machine has saved state. */
  stateful: boolean;
  created_at: string;
  profiles: string[];
  config: Config;
  devices: Devices;
  expanded_config: Config;
  expanded_devices: Devices;
}

export interface InterfaceState {
  addresses: { address: string; scope: string; family: string }[];
  type: string;
}

export interface InstanceState {
  cpu: { usage: number };
  memory: { usage: number };
  network: Record<string, InterfaceState> | null;
  processes: number;
  disk: Record<string, { usage: number }> | null;
  health?: string;
  health_detail?: string;
  exit_status?: number;
  live_migration_obstacle?: string;
}

export interface Member {
  server_name: string;
  url: string;
  roles: string[];
  groups: string[];
  failure_domain: string;
  status: string;
  message: string;
}

export interface Operation {
  id: string;
  class: string;
  description: string;
  created_at: string;
  status: string;
  status_code: number;
  resources: Record<string, string[] | null> | null;
  metadata: Record<string, unknown> | null;
  may_cancel: boolean;
  requestor?: { username: string };
  err: string;
  location: string;
}

export interface Lifecycle {
  action: string;
  source: string;
  context?: Record<string, unknown>;
  requestor?: { username: string; protocol: string };
}

export interface Placement {
  member: string;
  reason: string;
  decided_by: string;
  members: { member: string; suitable: boolean; why: string; instances: number }[];
}

export interface Image {
  type: string;
  fingerprint: string;
  aliases: { name: string }[];
  properties: Config;
  size: number;
  public: boolean;
  cached: boolean;
  uploaded_at: string;
}

export type Profile = Named & { devices: Devices };
export type Pool = Named & { driver: string; status: string };
export type Volume = Named & { location: string; content_type: string };
export type Network = Named & { type: string; managed: boolean; status: string };

/** A snapshot or a backup. */
export interface SavedState {
  name: string;
  created_at: string;
  expires_at: string | null;
  /** A snapshot has the memory of a machine. */
  stateful?: boolean;
  /** "crash" if it was taken from a machine whose guest had not frozen its file systems. */
  consistency?: string;
  config?: Config;
}
