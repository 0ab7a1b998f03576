/* The ports of NICs in the integration bridge. Open vSwitch keeps a port whose interface has gone, also across a reboot
 * of the host, so each port is marked with its owner, and stale ones are removed after a failure and at startup. The
 * file networks/.ovn-ports exists while Open vSwitch may have ports of this daemon. */
#include "ovn_private.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Keys of a port's external_ids. */
#define DAEMON_KEY "covey-directory"
#define INSTANCE_KEY "covey-instance"
#define LOGICAL_PORT_KEY "covey-port"

#define PORT_COLUMNS "_uuid name external_ids"

/* Shared while a port is plugged in. Exclusive from finding a port stale until it is removed. */
static pthread_rwlock_t lock = PTHREAD_RWLOCK_INITIALIZER;

static char *marker_path(const struct host *host)
{
    return xasprintf("%s/networks/.ovn-ports", host->state_dir);
}

static int create_marker(const struct host *host, struct error *err)
{
    char *path = marker_path(host);
    const int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    int status = STATUS_OK;
    if (fd >= 0) {
        close(fd);
        status = file_sync_parent(path, err);
    } else if (errno != EEXIST) {
        status = error_errno(err, errno, "Failed to create %s", path);
    }
    free(path);
    return status;
}

/* The external_ids of this daemon's ports, and one more entry unless `key` is NULL. */
static json_t *own_ids(const struct host *host, const char *key, const char *value)
{
    json_t *ids = ovsdb_map();
    ovsdb_map_add(ids, DAEMON_KEY, host->state_dir);
    if (key != NULL) {
        ovsdb_map_add(ids, key, value);
    }
    return ids;
}

static json_t *select_ports(json_t *external_ids, const char *interface)
{
    json_t *where = ovsdb_where_includes("external_ids", external_ids);
    if (interface != NULL) {
        json_array_append_new(where, json_pack("[sss]", "name", "==", interface));
    }
    return ovsdb_select("Port", where, PORT_COLUMNS);
}

/* Takes an object whose keys are the UUIDs of the ports. The database deletes a port that no bridge has. */
static int remove_ports(struct local_switch *sw, json_t *uuids, struct error *err)
{
    const char *uuid = NULL;
    const json_t *unused = NULL;
    json_t *set = ovsdb_set();
    json_object_foreach(uuids, uuid, unused)
    {
        ovsdb_set_add(set, ovsdb_uuid(uuid));
    }
    json_decref(uuids);
    if (ovsdb_set_size(set) == 0) {
        json_decref(set);
        return STATUS_OK;
    }
    return ovs__commit(sw, json_pack("[o]", ovsdb_mutate("Bridge", NULL, "ports", "delete", set)), err);
}

static void note_port(json_t *uuids, const json_t *row)
{
    json_object_set_new(uuids, ovsdb_row_text(row, "_uuid"), json_null());
}

/* ---- plugging ---- */

/* Removes leftovers that have the interface's name or the logical port, and finds out whether the port itself exists.
 */
static int clear_conflicts(struct local_switch *sw, const struct host *host, const struct ovn_port *port, bool *exists,
                           struct error *err)
{
    json_t *results = NULL;
    json_t *operations = json_pack("[oo]", select_ports(own_ids(host, NULL, NULL), port->interface),
                                   select_ports(own_ids(host, LOGICAL_PORT_KEY, port->logical_port), NULL));
    if (ovs__transact(sw, operations, &results, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *conflicts = json_object();
    for (size_t list = 0; list < json_array_size(results); list++) {
        for (size_t i = 0; i < json_array_size(ovsdb_rows(results, list)); i++) {
            const json_t *row = json_array_get(ovsdb_rows(results, list), i);
            if (str_eq(ovsdb_row_text(row, "name"), port->interface) &&
                str_eq(ovs__external_id(row, INSTANCE_KEY), port->instance) &&
                str_eq(ovs__external_id(row, LOGICAL_PORT_KEY), port->logical_port)) {
                *exists = true;
            } else {
                note_port(conflicts, row);
            }
        }
    }
    json_decref(results);
    return remove_ports(sw, conflicts, err);
}

static int insert_port(struct local_switch *sw, const struct host *host, const struct ovn_port *port, struct error *err)
{
    /* If ovs-vswitchd saw the removal of an earlier port and this insertion at once, it would keep the old device. */
    if (ovs__wait(sw, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *operations = json_array();
    json_t *interface_ids = ovsdb_map();
    json_t *port_ids = own_ids(host, INSTANCE_KEY, port->instance);
    ovsdb_map_add(interface_ids, "iface-id", port->logical_port);
    ovsdb_map_add(port_ids, LOGICAL_PORT_KEY, port->logical_port);
    ovs__insert_port(operations, "port",
                     json_pack("{s:s, s:o}", "name", port->interface, "external_ids", interface_ids), port_ids);
    json_array_append_new(operations, ovsdb_mutate("Bridge", ovsdb_where("name", json_string(port->integration_bridge)),
                                                   "ports", "insert", ovsdb_named_uuid("port")));
    return ovs__commit(sw, operations, err);
}

static int plug(struct local_switch *sw, struct host *host, const struct ovn_port *port, int64_t pid, struct error *err)
{
    bool exists = false;
    if (ovs__open(sw, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *bridge = ovs__find_bridge(sw, port->integration_bridge);
    if (bridge == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Open vSwitch does not have the integration bridge \"%s\"",
                         port->integration_bridge);
    }
    if (pid != 0 && ovs__is_userspace(bridge) && ovn__disable_peer_offload(port->interface, pid, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (create_marker(host, err) != STATUS_OK || clear_conflicts(sw, host, port, &exists, err) != STATUS_OK ||
        (!exists && insert_port(sw, host, port, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return pid != 0 || port->is_tap ? ovs__confirm_interface(sw, bridge, port->interface, err) : STATUS_OK;
}

int ovn__plug(struct host *host, const struct ovn_port *port, int64_t pid, struct error *err)
{
    struct local_switch sw;
    if (!utf8_valid(host->state_dir, strlen(host->state_dir))) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "OVN NICs need a state directory whose path is UTF-8");
    }
    pthread_rwlock_rdlock(&lock);
    const int status = plug(&sw, host, port, pid, err);
    pthread_rwlock_unlock(&lock);
    ovs__close(&sw);
    if (status != STATUS_OK) {
        ovn__repair_later(host); /* The port may have been inserted. */
    }
    return ovs__as_host_problem(status, err);
}

/* ---- unplugging ---- */

/* Removes the ports that a `select` operation finds, except those whose interface exists if `stale_only` is set. */
static int remove_selected(json_t *select, bool stale_only, size_t *kept, struct error *err)
{
    struct local_switch sw;
    json_t *results = NULL;
    json_t *operations = json_pack("[o]", select);
    int status = ovs__open(&sw, err);
    if (status == STATUS_OK) {
        status = ovs__transact(&sw, json_incref(operations), &results, err);
    }
    if (status == STATUS_OK) {
        json_t *uuids = json_object();
        for (size_t i = 0; i < json_array_size(ovsdb_rows(results, 0)); i++) {
            const json_t *row = json_array_get(ovsdb_rows(results, 0), i);
            if (stale_only && tool__interface(ovsdb_row_text(row, "name"))) {
                ++*kept;
            } else {
                note_port(uuids, row);
            }
        }
        status = remove_ports(&sw, uuids, err);
    }
    json_decref(results);
    json_decref(operations);
    ovs__close(&sw);
    return status;
}

static bool has_marker(const struct host *host)
{
    char *path = marker_path(host);
    const bool exists = access(path, F_OK) == 0;
    free(path);
    return exists;
}

void ovn__unplug(struct host *host, const struct ovn_port *port)
{
    struct error err = ERROR_INIT;
    size_t kept = 0;
    if (!has_marker(host)) {
        return;
    }
    json_t *select = select_ports(own_ids(host, INSTANCE_KEY, port->instance), port->interface);
    if (remove_selected(select, false, &kept, &err) != STATUS_OK) {
        log_warn("network.ovn", "interface=%s text=\"%s\"", port->interface, err.text);
        ovn__repair_later(host);
    }
}

/* This also removes a port whose interface is about to be created. It is plugged in again once that exists. */
int ovn__remove_stale_ports(struct host *host, struct error *err)
{
    size_t kept = 0;
    if (!has_marker(host)) {
        return STATUS_OK;
    }
    char *path = marker_path(host);
    pthread_rwlock_wrlock(&lock);
    int status = remove_selected(select_ports(own_ids(host, NULL, NULL), NULL), true, &kept, err);
    if (status == STATUS_OK && kept == 0 && unlink(path) < 0) {
        status = error_errno(err, errno, "Failed to remove %s", path);
    }
    pthread_rwlock_unlock(&lock);
    free(path);
    return status;
}
