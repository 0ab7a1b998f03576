/* Monitors and managers; see daemons.h. A monitor's store is built aside and then renamed, so it is complete or absent.
 */
#include "daemons.h"

#include "disks.h"
#include "state.h"
#include "tool.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define BOOTSTRAP CEPH_DATA "/covey-bootstrap" /* exists until the first monitor answers */
#define JOINING CEPH_DATA "/covey-joining"

static const char first_map[] = BOOTSTRAP "/monmap";
static const char joining_map[] = JOINING "/monmap";
static const char joining_keyring[] = JOINING "/keyring";

enum { QUORUM_MS = 600 * 1000, POLL_MS = 1000 }; /* a new monitor first copies the store of the others */

/* `workplace` has the files `keyring` and `monmap`, and gets the directory `store`. */
static int create_store(const char *workplace, const char *name, const char *fsid, struct arena *arena,
                        struct error *err)
{
    const char *store = arena_printf(arena, "%s/store", workplace);
    if (ceph__create_directory(store, err) != STATUS_OK ||
        TOOL(err, "chown", "-R", "ceph:ceph", workplace) != STATUS_OK) {
        return (int)err->code;
    }
    return tool__run_for(CEPH_WORDS("ceph-mon", "--mkfs", "--conf", "/dev/null", "--id", name, "--fsid", fsid,
                                    "--mon-data", store, "--monmap", arena_printf(arena, "%s/monmap", workplace),
                                    "--keyring", arena_printf(arena, "%s/keyring", workplace), "--setuser", "ceph",
                                    "--setgroup", "ceph"),
                         NULL, NULL, CEPH_COMMAND_MS, err);
}

static int install_store(const char *workplace, const char *name, struct arena *arena, struct error *err)
{
    const char *directory = ceph__daemon_directory("mon", name, arena);
    if (rename(arena_printf(arena, "%s/store", workplace), directory) != 0) {
        return error_errno(err, errno, "Failed to create %s", directory);
    }
    return STATUS_OK;
}

static bool has_name(const json_t *object, const char *key, const char *name)
{
    return str_eq(json_string_value(json_object_get(object, key)), name);
}

/* systemd reports a start as soon as the process exists. */
static int wait_for_manager(const char *name, struct error *err)
{
    for (const int64_t end_ms = time_mono_ms() + CEPH_COMMAND_MS; time_mono_ms() < end_ms; usleep(POLL_MS * 1000)) {
        json_t *managers = CEPH_QUERY(CEPH_QUERY_MS, ERROR_IGNORED, "mgr", "dump"), *one = NULL;
        size_t i = 0;
        bool found = has_name(managers, "active_name", name);
        json_array_foreach(json_object_get(managers, "standbys"), i, one)
        {
            found = found || has_name(one, "name", name);
        }
        json_decref(managers);
        if (found) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "The manager has not started; see \"journalctl -u ceph-mgr@%s\"",
                     name);
}

static int start_manager(const char *name, struct arena *arena, struct error *err)
{
    const char *directory = ceph__daemon_directory("mgr", name, arena);
    const char *keyring =
        ceph_tool_text(CEPH_WORDS("ceph", "auth", "get-or-create", arena_printf(arena, "mgr.%s", name), "mon",
                                  "allow profile mgr", "osd", "allow *", "mds", "allow *"),
                       NULL, arena, err);
    /* A manager from before a removal of this host would keep its former key. */
    if (keyring == NULL || ceph__daemon_remove("mgr", name, arena, err) != STATUS_OK ||
        ceph__create_directory(directory, err) != STATUS_OK ||
        ceph__create_file(directory, "keyring", arena_printf(arena, "%s\n", keyring), arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph__daemon_start("mgr", name, arena, err);
}

int ceph__resume_manager(struct arena *arena, struct error *err)
{
    const char *name = ceph_config_get("host", arena);
    if (access(ceph__daemon_directory("mgr", name, arena), F_OK) != 0) {
        return STATUS_OK;
    }
    return ceph__daemon_start("mgr", name, arena, err);
}

/* ---- the first monitor ---- */

static int prepare_cluster(const struct ceph_self *self, const char *network, struct arena *arena, struct error *err)
{
    char fsid[37];
    CephAccess access = COVEY__INTERNAL__V1__CEPH_ACCESS__INIT;
    const char *name = ceph_host_name(self->name, self->id, arena);
    const char *address = ceph_config_choose_address(self, network, arena, err);
    const char *admin =
        address != NULL ? ceph_tool_text(CEPH_WORDS("ceph-authtool", "--gen-print-key"), NULL, arena, err) : NULL;
    const char *monitor =
        admin != NULL ? ceph_tool_text(CEPH_WORDS("ceph-authtool", "--gen-print-key"), NULL, arena, err) : NULL;
    if (monitor == NULL) {
        return (int)err->code;
    }
    uuid_new(fsid);
    access.fsid = fsid;
    access.network = (char *)network;
    access.monitors = (char *)ceph_monitor_addresses(address, arena);
    access.keyring = arena_printf(arena,
                                  "[client.admin]\nkey = %s\ncaps mon = \"allow *\"\ncaps mgr = \"allow *\"\n"
                                  "caps osd = \"allow *\"\ncaps mds = \"allow *\"\n",
                                  admin);
    const char *both = arena_printf(arena, "[mon.]\nkey = %s\ncaps mon = \"allow *\"\n%s", monitor, access.keyring);
    if (dir_remove_all(BOOTSTRAP, err) != STATUS_OK || ceph__create_directory(BOOTSTRAP, err) != STATUS_OK ||
        ceph__create_file(BOOTSTRAP, "keyring", both, arena, err) != STATUS_OK ||
        TOOL(err, "monmaptool", "--create", "--fsid", fsid, "--addv", name, access.monitors, first_map) != STATUS_OK ||
        create_store(BOOTSTRAP, name, fsid, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph_config_write(self, &access, arena, err);
}

bool ceph_bootstrap_is_unfinished(void)
{
    /* A host that has ever had an OSD is past this step, whatever else it has. */
    return access(BOOTSTRAP, F_OK) == 0 && access(CEPH_UNFINISHED, F_OK) != 0;
}

int ceph_configure(const struct ceph_self *self, const CephAccess *access, struct arena *arena, struct error *err)
{
    /* An attempt that ended before it wrote ceph.conf must not be taken for the start of this cluster. */
    if (!ceph_config_has_ceph() && uuid_valid(access->fsid) && dir_remove_all(BOOTSTRAP, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph_config_write(self, access, arena, err);
}

/* No other host knows the cluster until this has succeeded, so an interrupted attempt is discarded. */
int ceph_bootstrap(const struct ceph_self *self, const char *network, struct arena *arena, struct error *err)
{
    const bool owned = str_eq(ceph_config_owner(arena), self->cluster_id);
    if (owned && !ceph_bootstrap_is_unfinished()) {
        return STATUS_OK;
    }
    if (owned && ceph_daemons_retire(NULL, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (owned) {
        ceph_config_remove();
    }
    if (ceph_config_has_ceph()) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "This host has files of another Ceph cluster");
    }
    const char *name = ceph_host_name(self->name, self->id, arena);
    if (prepare_cluster(self, network, arena, err) != STATUS_OK ||
        install_store(BOOTSTRAP, name, arena, err) != STATUS_OK ||
        ceph__daemon_start("mon", name, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("ceph:bootstrapping");
    /* The manager loads its modules while the other hosts begin. Those wait for theirs, which can replace it. */
    if (start_manager(name, arena, err) != STATUS_OK || dir_remove_all(BOOTSTRAP, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_sync_parent(BOOTSTRAP, err);
}

/* ---- further monitors ---- */

/* A store that the host still has is that of a removed monitor, or of an attempt that has not joined yet. */
static int create_monitor(const char *name, struct arena *arena, struct error *err)
{
    if (dir_remove_all(JOINING, err) != STATUS_OK || ceph__create_directory(JOINING, err) != STATUS_OK ||
        CEPH_COMMAND(err, "auth", "get", "mon.", "-o", joining_keyring) != STATUS_OK ||
        CEPH_COMMAND(err, "mon", "getmap", "-o", joining_map) != STATUS_OK ||
        create_store(JOINING, name, ceph_config_get("fsid", arena), arena, err) != STATUS_OK ||
        ceph__daemon_remove("mon", name, arena, err) != STATUS_OK ||
        install_store(JOINING, name, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return dir_remove_all(JOINING, err);
}

static int wait_for_quorum(const char *name, struct error *err)
{
    for (const int64_t end_ms = time_mono_ms() + QUORUM_MS; time_mono_ms() < end_ms; usleep(POLL_MS * 1000)) {
        json_t *quorum = CEPH_QUERY(CEPH_QUERY_MS, ERROR_IGNORED, "quorum_status"), *one = NULL;
        size_t i = 0;
        bool joined = false;
        json_array_foreach(json_object_get(quorum, "quorum_names"), i, one)
        {
            joined = joined || str_eq(json_string_value(one), name);
        }
        json_decref(quorum);
        if (joined) {
            return STATUS_OK;
        }
    }
    return error_set(
        err, STATUS_DEADLINE_EXCEEDED,
        "The monitor has not joined the others; check TCP ports 3300 and 6789, and \"journalctl -u ceph-mon@%s\"",
        name);
}

int ceph_monitor_start(struct arena *arena, struct error *err)
{
    struct ceph_state state = {0};
    const char *name = ceph_config_get("host", arena);
    const bool has_store = access(ceph__daemon_directory("mon", name, arena), F_OK) == 0;
    /* The manager comes first, so that a host with a monitor needs nothing more. */
    if (start_manager(name, arena, err) != STATUS_OK ||
        (has_store && ceph_state_read_daemons(CEPH_COMMAND_MS, arena, &state, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const bool exists = has_store && ceph_state_find_monitor(&state, ceph_host_member(name)) != NULL;
    if ((!exists && create_monitor(name, arena, err) != STATUS_OK) ||
        ceph__daemon_start("mon", name, arena, err) != STATUS_OK || wait_for_quorum(name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return wait_for_manager(name, err);
}
