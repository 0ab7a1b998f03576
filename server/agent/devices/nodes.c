/* Device nodes of containers. The container's root cannot create nodes, so each is a file on the host,
 * devices/<container>/unix.<device>.<path>, which is mounted into the container. It has the owner and mode that the
 * container should see. */
#include "devices.h"
#include "node_search.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/step.h"
#include "server/model/device_rules.h"
#include "server/model/devices/device_options.h"
#include "server/model/instances/id_ranges.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { FILE_NAME_MAX = 255, NUMBERS_BYTES_MAX = 128 };

/* ---- describing a device ---- */

const char *const nodes__default_rules[] = {
    "b *:* m",      "c *:* m",                                               /* mknod */
    "c 1:3 rwm",    "c 1:5 rwm",    "c 1:7 rwm", "c 1:8 rwm",   "c 1:9 rwm", /* null, zero, full, random, urandom */
    "c 5:0 rwm",    "c 5:1 rwm",    "c 5:2 rwm", "c 136:* rwm",              /* tty, console, ptmx, pts */
    "c 10:229 rwm", "c 10:200 rwm",                                          /* fuse, net/tun */
    NULL,
};

static bool is_default_rule(const char *rule)
{
    for (size_t i = 0; nodes__default_rules[i] != NULL; i++) {
        if (str_eq(nodes__default_rules[i], rule)) {
            return true;
        }
    }
    return str_prefix(rule, "c 136:");
}

/* Escapes a name or a path for use in a file name. */
static void add_escaped(struct buf *out, const char *text)
{
    for (const char *c = text; *c != '\0'; c++) {
        buf_puts(out, *c == '-' ? "--" : *c == '/' ? "-" : (char[]){*c, '\0'});
    }
}

static char *node_file_path(const struct device_view *view, const char *device, const char *path)
{
    struct buf name = {0};
    buf_puts(&name, "unix.");
    add_escaped(&name, device);
    buf_puts(&name, ".");
    add_escaped(&name, path);
    char *file = name.len <= FILE_NAME_MAX ? arena_printf(view->arena, "%s/" NODES_FOLDER "/%s/%s",
                                                          view->host->state_dir, view->key, name.data)
                                           : NULL;
    buf_free(&name);
    return file;
}

/* If two devices have the same path, the first one gets it. */
static bool place_taken(const struct device_view *view, const char *path)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(view->parts, i, part)
    {
        if (str_eq(part_text(part, "path"), path)) {
            return true;
        }
    }
    return false;
}

static int64_t integer_option(const struct device *device, const char *key, int64_t otherwise)
{
    const char *text = device_get(device, key);
    int64_t value = otherwise;
    return text != NULL && parse_i64(text, 0, INT64_MAX, &value) == 0 ? value : otherwise;
}

/* Formats a cgroup rule such as `c 1:3 rwm`. */
static const char *cgroup_rule(struct arena *arena, const struct node *node)
{
    return arena_printf(arena, "%c %u:%u rwm", node->block ? 'b' : 'c', node->major, node->minor);
}

/* TPM and InfiniBand devices have no `mode` option, and get the default of unix-char devices. */
static int node_mode(const struct device *device)
{
    const char *type = device_get(device, "type");
    const bool has_option = !str_eq(type, "tpm") && !str_eq(type, "infiniband");
    return (int)strtol(has_option ? devices__option(device, "mode") : key_value(&unix_options, "mode", NULL), NULL, 8);
}

static int add_node(struct device_view *view, const struct device *device, const struct node *node, struct error *err)
{
    const char *path = node->path + strspn(node->path, "/");
    char *file = node_file_path(view, device->name, path);
    int64_t uid = id_ranges_outside(view->ids, false, integer_option(device, "uid", 0)),
            gid = id_ranges_outside(view->ids, true, integer_option(device, "gid", 0));
    if (file == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The path of device \"%s\" is too long", device->name);
    }
    if (uid < 0 || gid < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The instance has no such user or group for device \"%s\"",
                         device->name);
    }
    json_t *part = json_pack("{s:s, s:s, s:s, s:s, s:b, s:b, s:i, s:i, s:I, s:I, s:i}", "device", device->name, "kind",
                             "node", "source", file, "path", path, "hidden", place_taken(view, path), "block",
                             node->block, "major", (int)node->major, "minor", (int)node->minor, "uid", (json_int_t)uid,
                             "gid", (json_int_t)gid, "mode", node_mode(device));
    const char *rule = cgroup_rule(view->arena, node);
    bool confined = view->ids->count == 0 && view->host->kernel.devices && !view->host->kernel.user_namespace;
    if (part != NULL && node->numbers != NULL) {
        json_object_set_new(part, "numbers", json_string(node->numbers));
        json_object_set_new(part, "confined", json_boolean(confined));
    } else if (part != NULL && confined && !is_default_rule(rule)) {
        json_object_set_new(part, "allow", json_string(rule));
    }
    return json_array_append_new(view->parts, part) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "The path of device \"%s\" is not UTF-8", device->name);
}

int nodes__add_infiniband(struct device_view *view, const struct device *device, const char *interface,
                          struct error *err)
{
    size_t count = 0;
    const struct node *nodes = node_search_infiniband(host_sysfs, interface, view->arena, &count);
    for (size_t i = 0; i < count; i++) {
        if (add_node(view, device, &nodes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return count > 0 || *interface == '\0'
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION,
                           "Failed to start device \"%s\": \"%s\" is not an InfiniBand interface", device->name,
                           interface);
}

int nodes__add_tpm(struct device_view *view, const struct device *device, const char *path, const char *numbers,
                   bool shared, struct error *err)
{
    const struct node node = {.path = path, .numbers = numbers, .minor = shared};
    return add_node(view, device, &node, err);
}

int nodes__describe(struct device_view *view, const struct device *device, struct error *err)
{
    const char *path = device_get(device, "path"), *source = device_get(device, "source");
    struct stat st;
    struct node node = {.path = path != NULL ? path : source,
                        .block = str_eq(device_get(device, "type"), "unix-block")};
    source = source != NULL ? source : path;
    covey_assert(source != NULL); /* guaranteed by device_check() */
    bool there = stat(source, &st) == 0, numbered = device_get(device, "major") != NULL;
    if (there && (node.block ? !S_ISBLK(st.st_mode) : !S_ISCHR(st.st_mode))) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": \"%.200s\" is not a %s device", device->name, source,
                         node.block ? "block" : "character");
    }
    if (!there && !devices__required(device)) {
        return STATUS_OK;
    }
    if (!there && !numbered) {
        return error_set(
            err, STATUS_FAILED_PRECONDITION,
            "Failed to start device \"%s\": The required device path doesn't exist and the major and minor "
            "settings are not specified",
            device->name);
    }
    node.major = numbered ? (unsigned)integer_option(device, "major", 0) : major(st.st_rdev);
    node.minor = numbered ? (unsigned)integer_option(device, "minor", 0) : minor(st.st_rdev);
    return add_node(view, device, &node, err);
}

int hardware__describe(struct device_view *view, const struct device *device, struct error *err)
{
    size_t count = 0;
    struct node *nodes = node_search("", device, view->arena, &count);
    bool gpu = str_eq(device_get(device, "type"), "gpu");
    if (count == 0 && (gpu || devices__required(device))) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to start device \"%s\": This host has no such %s",
                         device->name, gpu ? "GPU" : "device");
    }
    for (size_t i = 0; i < count; i++) {
        if (add_node(view, device, &nodes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- attaching a node ---- */

/* The numbers of a TPM are known only once its process has written them to a file. The part's minor number selects one
 * of the two pairs. */
static int find_numbers(const json_t *part, struct node *out, struct error *err)
{
    const char *file = part_text(part, "numbers");
    struct buf text = {0};
    unsigned plain[2] = {0}, shared[2] = {0};
    *out = (struct node){.block = json_is_true(json_object_get(part, "block")),
                         .major = (unsigned)json_integer_value(json_object_get(part, "major")),
                         .minor = (unsigned)json_integer_value(json_object_get(part, "minor"))};
    if (*file == '\0') {
        return STATUS_OK;
    }
    int status = STATUS_OK;
    if (file_read(file, NUMBERS_BYTES_MAX, &text, err) != STATUS_OK ||
        sscanf(text.data != NULL ? text.data : "", "%u:%u %u:%u", &plain[0], &plain[1], &shared[0], &shared[1]) != 4) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The device's process is not running");
    }
    const unsigned *numbers = out->minor != 0 ? shared : plain;
    out->major = numbers[0];
    out->minor = numbers[1];
    buf_free(&text);
    return status;
}

int nodes__late_rule(const json_t *part, struct arena *arena, const char **rule, struct error *err)
{
    struct node node;
    *rule = NULL;
    if (!json_is_true(json_object_get(part, "confined"))) {
        return STATUS_OK;
    }
    if (find_numbers(part, &node, err) != STATUS_OK) {
        return (int)err->code;
    }
    *rule = cgroup_rule(arena, &node);
    return STATUS_OK;
}

/* Mounts or unmounts the node in a running container, and updates its cgroup rule. */
static int mount_node(const struct part_owner *owner, const json_t *part, bool comes, struct error *err)
{
    struct node node;
    struct arena arena;
    if (!json_is_true(json_object_get(part, "confined")) || find_numbers(part, &node, ERROR_IGNORED) != STATUS_OK) {
        return mounts__set(owner, part, comes, err);
    }
    json_t *with_rule = json_copy((json_t *)part);
    arena_init(&arena);
    json_object_set_new(with_rule, "allow", json_string(cgroup_rule(&arena, &node)));
    int status = mounts__set(owner, with_rule, comes, err);
    json_decref(with_rule);
    arena_clear(&arena);
    return status;
}

static int create_node(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const char *file = part_text(part, "source");
    struct node node;
    mode_t mode = (mode_t)json_integer_value(json_object_get(part, "mode"));
    if (find_numbers(part, &node, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *folder = xasprintf("%s/" NODES_FOLDER "/%s", owner->host->state_dir, owner->key);
    int status = dir_make(folder, 0711, err);
    free(folder);
    if (status != STATUS_OK) {
        return status;
    }
    if ((unlink(file) < 0 && errno != ENOENT) ||
        mknod(file, (node.block ? S_IFBLK : S_IFCHR) | 0600, makedev(node.major, node.minor)) < 0 ||
        lchown(file, (uid_t)json_integer_value(json_object_get(part, "uid")),
               (gid_t)json_integer_value(json_object_get(part, "gid"))) < 0 ||
        chmod(file, mode) < 0) {
        return error_errno(err, errno, "Failed to create %s", file);
    }
    return STATUS_OK;
}

static int detach_node(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const char *file = part_text(part, "source");
    if (!json_is_true(json_object_get(part, "hidden")) && mount_node(owner, part, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return unlink(file) < 0 && errno != ENOENT ? error_errno(err, errno, "Failed to remove %s", file) : STATUS_OK;
}

static int attach_node(const struct part_owner *owner, const json_t *part, struct error *err)
{
    int status = create_node(owner, part, err);
    if (status == STATUS_OK && !json_is_true(json_object_get(part, "hidden"))) {
        status = mount_node(owner, part, true, err);
    }
    if (status != STATUS_OK) {
        unlink(part_text(part, "source"));
    }
    return status;
}

static void remove_node(const struct part_owner *owner, const json_t *part)
{
    char *folder = xasprintf("%s/" NODES_FOLDER "/%s", owner->host->state_dir, owner->key);
    const char *file = part_text(part, "source");
    if ((unlink(file) < 0 && errno != ENOENT) || (rmdir(folder) < 0 && errno != ENOTEMPTY && errno != ENOENT)) {
        log_warn("host.nodes", "path=%s errno=%d", file, errno);
    }
    free(folder);
}

const struct part_kind node_part = {.name = "node",
                                    .by_start = true,
                                    .attach = attach_node,
                                    .detach = detach_node,
                                    .ended = remove_node,
                                    .prepare = create_node};
