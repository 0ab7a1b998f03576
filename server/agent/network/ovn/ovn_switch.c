/* The database of this host's Open vSwitch, and whether its programs run; see ovn_private.h. */
#include "ovn_private.h"

#include "proto/core/hint.h"
#include "server/agent/system/step.h"

#include <fcntl.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <unistd.h>

#define OVS_RUNDIR "/var/run/openvswitch"

enum { APPLY_MS_MAX = 20 * 1000, REQUEST_MS_MAX = APPLY_MS_MAX + 5 * 1000 };

char *ovs__path(const char *variable, const char *fallback, const char *name)
{
    const char *directory = getenv(variable);
    return xasprintf("%s/%s", str_empty(directory) ? fallback : directory, name);
}

/* The programs of Open vSwitch and OVN lock their PID files while they run. */
static int check_running(const char *program, const char *variable, const char *fallback, struct error *err)
{
    char *name = xasprintf("%s.pid", program);
    char *path = ovs__path(variable, fallback, name);
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    const bool running = fd >= 0 && fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
    if (!running) {
        error_set(err, STATUS_NOT_FOUND, "%s is not running: no process holds %s", program, path);
        error_hint(err, "start it with \"systemctl start %s\"", program);
    }
    if (fd >= 0) {
        close(fd);
    }
    free(path);
    free(name);
    return running ? STATUS_OK : STATUS_NOT_FOUND;
}

static int check_vswitchd(struct error *err)
{
    return check_running("ovs-vswitchd", "OVS_RUNDIR", OVS_RUNDIR, err);
}

int ovs__as_host_problem(int status, struct error *err)
{
    if (status != STATUS_OK) {
        err->code = STATUS_FAILED_PRECONDITION;
    }
    return status == STATUS_OK ? STATUS_OK : STATUS_FAILED_PRECONDITION;
}

int ovs__transact(struct local_switch *sw, json_t *operations, json_t **results, struct error *err)
{
    return ovs__as_host_problem(ovsdb_transact(sw->db, operations, results, err), err);
}

static int connect_switch(struct local_switch *sw, struct error *err)
{
    char *path = ovs__path("OVS_RUNDIR", OVS_RUNDIR, "db.sock");
    char *address = xasprintf("unix:%s", path);
    const struct ovsdb_target target = {
        .addresses = address, .database = "Open_vSwitch", .request_ms = (int64_t)REQUEST_MS_MAX * host_patience};
    int status = STATUS_OK;
    if (access(path, F_OK) < 0) {
        status =
            error_set(err, STATUS_NOT_FOUND, "Open vSwitch is not installed or not running: %s does not exist", path);
    } else if (ovsdb_connect(&target, &sw->db, err) != STATUS_OK) {
        err->code = STATUS_NOT_FOUND;
        status = error_prefix(err, "Open vSwitch does not answer");
    }
    free(address);
    free(path);
    return status;
}

int ovs__open(struct local_switch *sw, struct error *err)
{
    *sw = (struct local_switch){0};
    if (connect_switch(sw, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *operations = json_pack("[oo]", ovsdb_select("Open_vSwitch", NULL, "external_ids next_cfg"),
                                   ovsdb_select("Bridge", NULL, "_uuid name datapath_type external_ids"));
    if (ovs__transact(sw, operations, &sw->results, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *root = json_array_get(ovsdb_rows(sw->results, 0), 0);
    sw->external_ids = json_object_get(root, "external_ids");
    sw->next_cfg = json_integer_value(json_object_get(root, "next_cfg"));
    sw->bridges = ovsdb_rows(sw->results, 1);
    return STATUS_OK;
}

void ovs__close(struct local_switch *sw)
{
    ovsdb_close(sw->db);
    json_decref(sw->results);
    *sw = (struct local_switch){0};
}

const json_t *ovs__find_bridge(const struct local_switch *sw, const char *name)
{
    for (size_t i = 0; i < json_array_size(sw->bridges); i++) {
        if (str_eq(ovsdb_row_text(json_array_get(sw->bridges, i), "name"), name)) {
            return json_array_get(sw->bridges, i);
        }
    }
    return NULL;
}

bool ovs__is_userspace(const json_t *bridge)
{
    return str_eq(ovsdb_row_text(bridge, "datapath_type"), "netdev");
}

const char *ovs__external_id(const json_t *row, const char *key)
{
    const char *value = ovsdb_map_get(json_object_get(row, "external_ids"), key);
    return value != NULL ? value : "";
}

int ovs__check(const struct local_switch *sw, const char *integration_bridge, struct error *err)
{
    static const char *const required[] = {"system-id", "ovn-remote", "ovn-encap-type", "ovn-encap-ip"};
    const char *bridge = ovsdb_map_get(sw->external_ids, "ovn-bridge");
    if (check_vswitchd(err) != STATUS_OK ||
        check_running("ovn-controller", "OVN_RUNDIR", OVN_RUNDIR, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(required); i++) {
        if (str_empty(ovsdb_map_get(sw->external_ids, required[i]))) {
            return error_set(err, STATUS_NOT_FOUND,
                             "Open vSwitch is not configured for OVN: external_ids:%s is not set", required[i]);
        }
    }
    bridge = bridge != NULL ? bridge : "br-int";
    if (!str_eq(bridge, integration_bridge)) {
        return error_set(err, STATUS_NOT_FOUND,
                         "ovn-controller uses the bridge \"%s\", but network.ovn.integration_bridge is \"%s\"", bridge,
                         integration_bridge);
    }
    if (ovs__find_bridge(sw, bridge) == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "Open vSwitch does not have the integration bridge \"%s\"", bridge);
    }
    return STATUS_OK;
}

int ovn__check_host(const char *integration_bridge, struct error *err)
{
    struct local_switch sw;
    int status = ovs__open(&sw, err);
    if (status == STATUS_OK) {
        status = ovs__check(&sw, integration_bridge, err);
    }
    ovs__close(&sw);
    return ovs__as_host_problem(status, err);
}

bool ovn__is_userspace(const char *integration_bridge)
{
    struct local_switch sw;
    const json_t *bridge =
        ovs__open(&sw, ERROR_IGNORED) == STATUS_OK ? ovs__find_bridge(&sw, integration_bridge) : NULL;
    const bool userspace = bridge != NULL && ovs__is_userspace(bridge);
    ovs__close(&sw);
    return userspace;
}

int ovs__commit(struct local_switch *sw, json_t *operations, struct error *err)
{
    json_t *results = NULL;
    json_array_append_new(operations, ovsdb_mutate("Open_vSwitch", NULL, "next_cfg", "+=", json_integer(1)));
    json_array_append_new(operations, ovsdb_select("Open_vSwitch", NULL, "next_cfg"));
    if (ovs__transact(sw, operations, &results, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *root = json_array_get(ovsdb_rows(results, json_array_size(results) - 1), 0);
    sw->next_cfg = json_integer_value(json_object_get(root, "next_cfg"));
    json_decref(results);
    return STATUS_OK;
}

int ovs__wait(struct local_switch *sw, struct error *err)
{
    if (check_vswitchd(ERROR_IGNORED) != STATUS_OK) { /* It applies everything when it starts. */
        return STATUS_OK;
    }
    json_t *behind = json_pack("[[ssI]]", "cur_cfg", "<", sw->next_cfg);
    json_t *wait = ovsdb_wait("Open_vSwitch", behind, "cur_cfg", json_array(), APPLY_MS_MAX * host_patience);
    const int status = ovsdb_transact(sw->db, json_pack("[o]", wait), NULL, err);
    if (status == STATUS_ABORTED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "ovs-vswitchd did not apply its configuration in time");
    }
    return ovs__as_host_problem(status, err);
}

static int check_interface(struct local_switch *sw, const char *name, struct error *err)
{
    json_t *results = NULL;
    json_t *select = ovsdb_select("Interface", ovsdb_where("name", json_string(name)), "ofport error");
    if (ovs__transact(sw, json_pack("[o]", select), &results, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *row = json_array_get(ovsdb_rows(results, 0), 0);
    const char *reason = ovsdb_row_text(row, "error");
    int status = STATUS_OK;
    if (json_integer_value(ovsdb_set_get(json_object_get(row, "ofport"), 0)) <= 0 &&
        check_vswitchd(ERROR_IGNORED) == STATUS_OK) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Open vSwitch cannot use the interface \"%s\": %s", name,
                           reason != NULL ? reason : "see the log of ovs-vswitchd");
    }
    json_decref(results);
    return status;
}

/* ovs-vswitchd may not have noticed the interface yet. An empty change makes it look again. */
static int await_interface(struct local_switch *sw, const char *name, struct error *err)
{
    if (check_interface(sw, name, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    if (ovs__commit(sw, json_array(), err) != STATUS_OK || ovs__wait(sw, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_interface(sw, name, err);
}

/* The userspace datapath enables promiscuous mode by writing back all flags that it read when it opened the interface,
 * which undoes an "up" in between. The port gets its number after that write. */
int ovs__confirm_interface(struct local_switch *sw, const json_t *integration, const char *name, struct error *err)
{
    if (await_interface(sw, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ovs__is_userspace(integration) ? TOOL(err, "ip", "link", "set", "dev", name, "up") : STATUS_OK;
}

/* Sets *out to a new reference to the port's UUID, or to NULL if the bridge lacks the port. */
static int find_port(struct local_switch *sw, const char *bridge, const char *name, json_t **out, struct error *err)
{
    json_t *results = NULL;
    json_t *selects = json_pack("[oo]", ovsdb_select("Port", ovsdb_where("name", json_string(name)), "_uuid"),
                                ovsdb_select("Bridge", ovsdb_where("name", json_string(bridge)), "ports"));
    *out = NULL;
    if (ovs__transact(sw, selects, &results, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *uuid = json_object_get(json_array_get(ovsdb_rows(results, 0), 0), "_uuid");
    const json_t *ports = json_object_get(json_array_get(ovsdb_rows(results, 1), 0), "ports");
    for (size_t i = 0; i < ovsdb_set_size(ports) && *out == NULL; i++) {
        *out = json_equal(ovsdb_set_get(ports, i), uuid) != 0 ? json_incref(uuid) : NULL;
    }
    json_decref(results);
    return STATUS_OK;
}

bool ovs__has_working_port(struct local_switch *sw, const char *bridge, const char *name)
{
    json_t *uuid = NULL;
    const bool found = find_port(sw, bridge, name, &uuid, ERROR_IGNORED) == STATUS_OK && uuid != NULL;
    json_decref(uuid);
    return found && check_interface(sw, name, ERROR_IGNORED) == STATUS_OK;
}

static json_t *change_ports(const char *bridge, const char *mutator, json_t *take_uuid)
{
    return ovsdb_mutate("Bridge", ovsdb_where("name", json_string(bridge)), "ports", mutator, take_uuid);
}

int ovs__replug(struct local_switch *sw, const char *bridge, const char *name, struct error *err)
{
    json_t *uuid = NULL;
    if (find_port(sw, bridge, name, &uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (uuid != NULL && (ovs__commit(sw, json_pack("[o]", change_ports(bridge, "delete", uuid)), err) != STATUS_OK ||
                         ovs__wait(sw, err) != STATUS_OK)) {
        return (int)err->code;
    }
    json_t *operations = json_array();
    ovs__insert_port(operations, "port", json_pack("{s:s}", "name", name), NULL);
    json_array_append_new(operations, change_ports(bridge, "insert", ovsdb_named_uuid("port")));
    return ovs__commit(sw, operations, err);
}

void ovs__insert_port(json_t *operations, const char *row_name, json_t *interface, json_t *external_ids)
{
    char *interface_row = xasprintf("%s_interface", row_name);
    json_t *port = json_pack("{s:O, s:o, s:o*}", "name", json_object_get(interface, "name"), "interfaces",
                             ovsdb_named_uuid(interface_row), "external_ids", external_ids);
    json_array_append_new(operations, ovsdb_insert("Interface", interface_row, interface));
    json_array_append_new(operations, ovsdb_insert("Port", row_name, port));
    free(interface_row);
}
