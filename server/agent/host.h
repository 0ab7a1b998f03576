/* The host of one member: containers, image files, storage pools. What touches the machine is here; nothing here knows the database, every request
 * says all. The controllers reach it by RPC (covey.internal.v1.Agent, which host_bind registers), the receiving member's upload code by the image
 * functions below.
 *
 * Threads: every function may be called from any thread and blocks for at most the named limits of host_limits.h, unless said otherwise. A container
 * outlives the daemon: host_stop leaves all of them running, host_start finds them again. */
#ifndef COVEY_SERVER_HOST_H
#define COVEY_SERVER_HOST_H

#include "proto/core/error.h"
#include "proto/core/core.h"
#include "covey/internal/v1/agent.pb-c.h"
#include "covey/internal/v1/departure.pb-c.h"
#include <jansson.h>
#include <stddef.h>
#include <stdint.h>

struct host;
struct rpc_channel;

struct host_config {
    const char *state_dir;   /* absolute; every folder from / to it needs the x bit for the containers' mapped root */
    const char *helper_path; /* the covey-instance binary; NULL = $COVEY_LIBEXEC/covey-instance, else beside the program: ../libexec/covey/ (installed) or the build tree */
    /* A channel to another member by its cluster address, with a reference for the caller; NULL = not reachable. Used by PullImage. */
    struct rpc_channel *(*channel)(void *ud, const char *address);
    void *ud;
    /* A container's status changed (also by itself: it died, rebooted). Called without locks from any thread; must not block for long. May be NULL. */
    void (*status_changed)(void *ud, const Covey__Internal__V1__InstanceStatus *status);
    /* Asked before a container starts; an error keeps it from starting. May block for seconds. May be NULL. */
    int (*before_start)(void *ud, const Covey__Internal__V1__InstanceSpec *spec, struct error *err);
    /* A managed network was changed: this host may have other addresses. From any thread, before the caller is answered. May be NULL. */
    void (*addresses_changed)(void);
};

/* Makes the folders, removes what an interrupted run left half done, finds the running containers. The strings of config are copied.
 * FAILED_PRECONDITION without a usable helper. */
int host_start(const struct host_config *config, struct host **out, struct error *err);
/* Ends exec sessions and threads of this module, leaves containers alone. All servers that serve the agent must be destroyed before. NULL is fine. */
void host_stop(struct host *host);
/* Path of the covey-instance binary in use; lives as long as the host. */
const char *host_helper_path(const struct host *host);
/* Registers covey.internal.v1.Agent with this host. After host_stop a new host may be bound in its place. */
void host_bind(struct host *host);

/* Whether liblxc takes these lines. NULL is fine. Blocks for a moment. */
int host_check_raw_lxc(struct host *host, const char *text, struct error *err);

/* What liblxc calls a container. The caller frees. */
char *host_container_name(const char *project, const char *name);
/* Statuses of all containers that the host knows, in `arena`. Never blocks on helpers. */
void host_instances(struct host *host, struct arena *arena, Covey__Internal__V1__InstanceStatus ***out, size_t *count);

/* The container's own group in the hierarchy of a controller, malloc'ed; its first process may be in one below. NULL: there is none. *v2: one hierarchy
 * serves all controllers. Never blocks. */
char *host_group_of(int64_t pid, const char *controller, bool *v2);
/* The number after `word` at the beginning of a line; 0 when there is none. word NULL: the text is the number. */
uint64_t host_number_after(const char *text, const char *word);
/* The file systems of a running container's root and of its bind-mounted disks (custom volumes and host paths). */
struct host_file_system {
    const char *path;   /* in the container */
    const char *folder; /* on this host */
};
void host_file_systems(struct host *host, const char *project, const char *name, struct arena *arena, struct host_file_system **out, size_t *count);

/* Storage drivers that this host can use. Those that were missing are looked for again every half minute at most. */
enum { HOST_STORAGE_DRIVERS_MAX = 8 };
struct host_storage_driver {
    const char *name;
    char version[32];
    bool remote; /* all members see the same volumes */
};
size_t host_storage_drivers(struct host_storage_driver out[HOST_STORAGE_DRIVERS_MAX]);

/* Opens a log file of a container for reading; *size: what it has now. NOT_FOUND for names that are no log files, too. The caller closes. */
int host_log_open(struct host *host, const Covey__Internal__V1__InstanceSpec *spec, const char *name, int *out, int64_t *size, struct error *err);

/* ---- files of containers, running or not; a helper works as the container's root ---- */

/* What a container's console has shown, older part first; -1 where there is none. */
struct host_console_log {
    int fds[2];
    int64_t sizes[2];
};
int host_console_open(struct host *host, const Covey__Internal__V1__InstanceSpec *spec, struct host_console_log *out, struct error *err);
void host_console_close(struct host_console_log *log);
int host_console_clear(struct host *host, const Covey__Internal__V1__InstanceSpec *spec, struct error *err);

struct host_file_info {
    char type[16]; /* file, directory, symlink */
    int64_t size;  /* of what comes: bytes of the file, of the link's target, of the names in the folder with a zero byte after each */
    int64_t uid, gid, mode;
    int64_t modified_s, modified_ns;
};
struct host_file_change { /* ids and mode of what is made anew; -1: as usual */
    const char *path, *type, *write;
    int64_t uid, gid, mode;
};
struct host_file; /* one that is being read or written */

/* Success: exactly info->size bytes can be read from *fd; end with host_file_end. */
int host_file_read(struct host *host, const Covey__Internal__V1__InstanceSpec *spec, const char *path, struct host_file **out, struct host_file_info *info,
                   int *fd, struct error *err);
/* Success: takes the content by host_file_put; end with host_file_end. A stopped container is busy meanwhile. */
int host_file_write(struct host *host, const Covey__Internal__V1__InstanceSpec *spec, const struct host_file_change *change, struct host_file **out,
                    struct error *err);
/* False: nobody takes more, host_file_end says why. Blocks while the disk does. */
bool host_file_put(struct host_file *file, const void *data, size_t len);
bool host_file_rests(const struct host_file *file); /* its container is stopped, and stays so until the end */
int host_file_pipe(const struct host_file *file); /* where host_file_put writes: for somebody else who does that instead */
/* Waits for the helper and tells what it says. `whole` false: given up by the caller; a file that it was to replace stays as it is, a new one does not appear. */
int host_file_end(struct host_file *file, bool whole, struct error *err);
/* All files by the SFTP protocol: a client's requests are written to *to, which the caller closes when there are no more, and answers read from *from. End with
 * host_file_end. `lasts` false: the container was started or stopped meanwhile, or waits for that; these files are no longer the ones that it has. */
int host_sftp_begin(struct host *host, const Covey__Internal__V1__InstanceSpec *spec, struct host_file **out, int *from, int *to, struct error *err);
bool host_file_pass(int to, const void *data, size_t len); /* writes all; false: nobody takes more */
bool host_sftp_lasts(const struct host_file *file);
int host_file_remove(struct host *host, const Covey__Internal__V1__InstanceSpec *spec, const char *path, struct error *err);

/* ---- interfaces of this host ---- */

/* Names of all interfaces but ends of container pairs (veth…), with their kinds (physical, bridge, bond, vlan, loopback, unknown), sorted by name. */
struct host_interface {
    char *name;
    const char *kind;
};
int host_interfaces(struct arena *arena, struct host_interface **out, size_t *count, struct error *err);
/* NOT_FOUND `Network interface not found`. */
int host_interface_state(const char *name, struct arena *arena, Covey__V1__NetworkInterfaceState **out, struct error *err);
/* The interface that a network of this host stands on: its parent, or itself; in arena. */
char *host_network_interface(struct host *host, const char *network, struct arena *arena);
/* Takes managed networks off the host, whose containers were stopped; they are there again after the next host_start. */
void host_networks_down(struct host *host);
/* host_stop will unmount the pools, when all work has ended; they are mounted again when they are needed. */
void host_pools_down(struct host *host);

/* Removes all image files, all networks, these volumes and the local parts of these pools; what cannot be removed is logged. At start only, before the agent is served. */
void host_clear(struct host *host, const Covey__Internal__V1__LeaveRequest *request);

/* Image files ("images") or backups ("backups") lie on this custom volume from now on; NULL: in the state directory. Blocks until all is copied; after an error
 * they are where they were. FAILED_PRECONDITION when the volume has files, or while some are being received or made. *lost: they were on a volume that is
 * gone or cannot be mounted, and the folder is empty now. */
int host_folder_move(struct host *host, const char *folder, const Covey__Internal__V1__VolumeSpec *volume, bool *lost, struct error *err);

/* ---- files of backups ---- */

struct host_backup_upload {
    char id[37];
    int fd;
    int64_t unchecked;
};
/* Receives one that is to be restored: begin, write, end. Kept until it is removed, or until this daemon ends. */
int host_backup_begin(struct host *host, struct host_backup_upload *out, struct error *err);
int host_backup_write(struct host_backup_upload *upload, const void *data, size_t len, struct error *err);
void host_backup_end(struct host *host, struct host_backup_upload *upload, bool keep); /* also after a begin that failed */
/* What it says of itself: index.yaml, all values texts. The caller releases *index. */
int host_backup_index(struct host *host, const char *id, json_t **index, struct error *err);
/* For reading; the caller closes. */
int host_backup_open(struct host *host, const char *id, int *fd, int64_t *size, struct error *err);
void host_backup_remove(struct host *host, const char *id); /* absent is fine */

/* ---- image files ---- */

enum { HOST_FINGERPRINT_SIZE = 65 };

struct host_property {
    char *key;
    char *value;
};

struct host_image_info { /* owned; free with host_image_info_free */
    char fingerprint[HOST_FINGERPRINT_SIZE];
    int64_t size;                     /* both files together */
    bool split;
    char *architecture;               /* canonical name, e.g. "x86_64" */
    int64_t creation_date;            /* epoch seconds */
    int64_t expiry_date;              /* epoch seconds, 0 = none */
    struct host_property *properties; /* of metadata.yaml, in its order, keys unique */
    size_t property_count;
    char *filename;                   /* hint for the object's `filename`: "<fingerprint>.tar.gz"-like, by compression of the (metadata) file */
    char *rootfs_filename;            /* split only, else NULL */
};
void host_image_info_free(struct host_image_info *info);

enum host_image_file { HOST_IMAGE_METADATA = 0 /* or the whole unified image */, HOST_IMAGE_ROOTFS = 1 };

struct host_image_upload;

/* Receives an image. The metadata file must be written completely before the rootfs file (the fingerprint covers them in this order). One thread at a
 * time per upload. finish and abort both end the upload; finish verifies `expected_fingerprint` (NULL or "" = none; `fingerprints don't match, got X
 * expected Y`), compression and metadata.yaml, and stores it under its fingerprint: durable and complete, or not at all. An image that is already held
 * is not an error (same content). */
int host_image_begin(struct host *host, bool split, struct host_image_upload **out, struct error *err);
int host_image_write(struct host_image_upload *upload, enum host_image_file file, const void *data, size_t len, struct error *err);
int host_image_finish(struct host_image_upload *upload, const char *expected_fingerprint, struct host_image_info *out, struct error *err);
void host_image_abort(struct host_image_upload *upload); /* NULL is fine */

bool host_image_has(struct host *host, const char *fingerprint);
/* Opens the files for reading (export). fd[1] and size[1] are -1 and 0 for a unified image; the caller closes. NOT_FOUND `Image not found`. */
int host_image_open(struct host *host, const char *fingerprint, int fd[2], int64_t size[2], struct error *err);
/* What host_image_finish told, again. */
int host_image_read_info(struct host *host, const char *fingerprint, struct host_image_info *out, struct error *err);
/* Absent is fine. Refused (FAILED_PRECONDITION) never: open files stay readable. */
int host_image_delete(struct host *host, const char *fingerprint, struct error *err);

#endif
