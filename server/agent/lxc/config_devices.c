/* Devices of a container as lines of its liblxc configuration. Looks at the host, writes nothing. */
#include "config.h"
#include "config_build.h"
#include "server/agent/devices/devices.h"
#include "server/agent/system/host_context.h"
#include "server/model/device_rules.h"
#include <stdlib.h>
#include <string.h>

/* Paths in mount entries separate fields by blanks. */
char *config__mount_path(struct arena *arena, const char *path)
{
    struct buf out = {0};
    for (const char *c = path; *c != '\0'; c++) {
        if (*c == ' ' || *c == '\t' || *c == '\\') {
            buf_printf(&out, "\\%03o", (unsigned char)*c);
        } else {
            buf_add(&out, c, 1);
        }
    }
    char *text = buf_take(&out), *copy = arena_strdup(arena, text);
    free(text);
    return copy;
}

/* The helper binds the source on the host, in a mount namespace of this container's monitor, and the container gets that: in its own user namespace
 * the kernel refuses folders with something mounted below them. */
static int bind_line(struct config_builder *b, const json_t *bind, struct error *err)
{
    const char *propagation = part_text(bind, "propagation");
    CONFIG_LINE(part_text(bind, "device"), "lxc.mount.entry = %s/%d %s none %s,create=%s%s%s 0 0",
                config__mount_path(b->arena, b->paths->binds), (int)json_integer_value(json_object_get(bind, "number")),
                config__mount_path(b->arena, part_text(bind, "path")),
                json_is_true(json_object_get(bind, "recursive")) ? "rbind" : "bind",
                json_is_true(json_object_get(bind, "folder")) ? "dir" : "file", *propagation != '\0' ? "," : "",
                propagation);
    if (*part_text(bind, "allow") != '\0') {
        CONFIG_LINE(part_text(bind, "device"), "lxc.%s.devices.allow = %s",
                    b->host->kernel.cgroup2 ? "cgroup2" : "cgroup", part_text(bind, "allow"));
    }
    return STATUS_OK;
}

static int address_lines(struct config_builder *b, unsigned n, const json_t *nic, struct error *err)
{
    const json_t *address = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(nic, "inside"), i, address)
    {
        const char *text = json_string_value(address);
        CONFIG_LINE(part_text(nic, "device"), "lxc.net.%u.ipv%c.address = %s", n, strchr(text, ':') != NULL ? '6' : '4',
                    text);
    }
    json_array_foreach(json_object_get(nic, "gateways"), i, address)
    {
        const char *text = json_string_value(address);
        const bool by_device = str_eq(text, "0.0.0.0") || str_eq(text, "::"); /* no address: the interface itself */
        CONFIG_LINE(part_text(nic, "device"), "lxc.net.%u.ipv%c.gateway = %s", n, strchr(text, ':') != NULL ? '6' : '4',
                    by_device ? "dev" : text);
    }
    return STATUS_OK;
}

static int nic_lines(struct config_builder *b, unsigned n, const json_t *nic, struct error *err)
{
    const char *type = part_text(nic, "type"), *device = part_text(nic, "device"), *parent = part_text(nic, "parent");
    bool physical = str_eq(type, "physical"), pair = nic_is_pair(type);
    CONFIG_LINE(device, "lxc.net.%u.type = %s", n, pair ? "veth" : physical ? "phys" : type);
    if (str_eq(type, "macvlan")) {
        CONFIG_LINE(device, "lxc.net.%u.macvlan.mode = bridge", n);
    }
    if (str_eq(type, "ipvlan")) {
        const bool l2 = str_eq(part_text(nic, "mode"), "l2");
        CONFIG_LINE(device, "lxc.net.%u.ipvlan.mode = %s", n, l2 ? "l2" : "l3s");
    }
    CONFIG_LINE(device, "lxc.net.%u.flags = up", n);
    if (*parent != '\0' && !str_eq(type, "routed") && json_object_get(nic, "port_mtu") == NULL) {
        CONFIG_LINE(device, "lxc.net.%u.link = %s", n, parent);
    }
    CONFIG_LINE(device, "lxc.net.%u.name = %s", n, part_text(nic, "name"));
    if (*part_text(nic, "hwaddr") != '\0') {
        CONFIG_LINE(device, "lxc.net.%u.hwaddr = %s", n, part_text(nic, "hwaddr"));
    }
    if (pair) {
        CONFIG_LINE(device, "lxc.net.%u.veth.pair = %s", n, nics__first_name(nic));
    }
    if (*part_text(nic, "mtu") != '\0') {
        CONFIG_LINE(device, "lxc.net.%u.mtu = %s", n, part_text(nic, "mtu"));
    }
    if (nics__has_script(nic)) {
        char *script = nics__script_path(b->host, b->view->key, nic);
        int status = config__line(b, device, err, "lxc.net.%u.script.up = /bin/sh '%s'", n, script);
        if (status == STATUS_OK && str_eq(type, "ovn")) {
            status = config__line(b, device, err, "lxc.hook.start-host = /bin/sh '%s' --started", script);
        }
        free(script);
        if (status != STATUS_OK) {
            return status;
        }
    } else if (str_eq(type, "bridged")) { /* A reboot from inside must apply the filters that the NIC gets later. */
        char *script = nics__script_path(b->host, b->view->key, nic);
        int status = strchr(script, '\'') != NULL ? STATUS_OK
                                                  : config__line(b, device, err, "lxc.net.%u.script.up = /bin/sh -c '[ ! -e \"$0\" ] || . \"$0\"' '%s'", n, script);
        free(script);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return address_lines(b, n, nic, err);
}

int config__device_lines(struct config_builder *b, struct error *err)
{
    struct device_view *view = b->view;
    view->devices = config__devices(b->spec, b->arena, &view->count);
    view->ids = b->paths->ids;
    view->parts = json_array();
    if (devices_check(view->devices, view->count, true, err) != STATUS_OK) {
        return err->cause != CAUSE_NO_ROOT_DISK ? error_prefix(err, "Invalid devices") : (int)err->code;
    }
    for (size_t k = 0; k < view->count && !config__is_application(b); k++) {
        if (devices__flag(&view->devices[k], "initial.copy", false)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to start device \"%s\": initial.copy is only for applications", view->devices[k].name);
        }
    }
    if (devices__describe(view, err) != STATUS_OK || mount_places__choose(view, b->paths->rootfs, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *binds = mounts__binds(view->parts), *part = NULL;
    size_t i = 0;
    int status = STATUS_OK;
    json_array_foreach(binds, i, part)
    {
        status = status == STATUS_OK ? bind_line(b, part, err) : status;
    }
    json_decref(binds);
    unsigned nics = 0;
    json_array_foreach(view->parts, i, part)
    {
        if (status == STATUS_OK && str_eq(part_text(part, "kind"), nic_part.name)) {
            status = nic_lines(b, nics++, part, err);
        }
    }
    if (status == STATUS_OK && nics == 0) { /* without any entry it would share the host's network */
        CONFIG_LINE("devices", "lxc.net.0.type = empty");
    }
    return status;
}

int config__add_late_rules(const struct device_view *view, struct buf *text, struct error *err)
{
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        const char *rule = NULL;
        if (nodes__late_rule(json_array_get(view->parts, i), view->arena, &rule, err))
            return err->code;
        if (rule)
            buf_printf(text, "lxc.%s.devices.allow = %s\n", view->host->kernel.cgroup2 ? "cgroup2" : "cgroup", rule);
    }
    return STATUS_OK;
}
