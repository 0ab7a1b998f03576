/* Fills the directory that covey-init reads; see server/helpers/init/plan.h. It belongs to the host's root, and only
 * the container's root can read it, because the environment may hold secrets. */
#include "start.h"

#include "application.h"
#include "proto/core/passing.h"
#include "proto/core/program.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/nic_addresses.h"
#include "server/helpers/common/console_index.h"
#include "server/helpers/init/plan.h"
#include "server/model/device_rules.h"
#include "server/model/instances/oci_process.h"
#include "server/model/instances/oci_rules.h"

#include "proto/core/json_text.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { INIT_BYTES_MAX = 16 << 20, PLAN_BYTES_MAX = 16 << 20, GROUP_IDS_MAX = 1 << 30 };

static int write_file(const struct runtime_start *start, const char *name, const struct buf *text, mode_t mode,
                      struct error *err)
{
    const char *path = arena_printf(start->view->arena, "%s/" APPLICATION_DIRECTORY "/%s", start->directory, name);
    return file_write_passing(path, text->data, text->len, mode, err);
}

static void add_record(struct buf *plan, const char *name, const char *value)
{
    buf_printf(plan, "%s=%s", name, value);
    buf_add(plan, "", 1);
}

static void add_records(struct buf *plan, const char *name, const json_t *values)
{
    for (size_t i = 0; i < json_array_size(values); i++) {
        add_record(plan, name, json_string_value(json_array_get(values, i)));
    }
}

/* ---- the process ---- */

/* Applies the instance's keys oci.* to the image. */
static int override_process(const InstanceSpec *spec, json_t *image, struct error *err)
{
    const struct oci_overrides overrides = {config__get(spec, "oci.entrypoint"), config__get(spec, "oci.cmd"),
                                            config__get(spec, "oci.cwd"), config__get(spec, "oci.uid"),
                                            config__get(spec, "oci.gid")};
    json_t *words = NULL;
    if (oci_process_override(image, &overrides, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (config__get(spec, "oci.environment") != NULL) {
        if (command_split(config__get(spec, "oci.environment"), &words, err) != STATUS_OK) {
            return error_prefix(err, "Invalid config: oci.environment");
        }
        json_array_extend(json_object_get(image, "env"), words);
        json_decref(words);
    }
    return json_array_size(json_object_get(image, "args")) > 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The image has no command: set oci.entrypoint");
}

static void add_environment(struct buf *plan, const InstanceSpec *spec, const json_t *image, struct arena *arena)
{
    static const char prefix[] = "environment.";
    json_t *environment = json_array();
    for (size_t i = 0; i < spec->n_config; i++) {
        const char *key = spec->config[i]->key, *value = spec->config[i]->value;
        if (str_prefix(key, prefix) && !str_empty(value)) {
            json_array_append_new(environment, json_sprintf("%s=%s", key + strlen(prefix), value));
        }
    }
    application__add_image_variables(environment, image);
    application__add_variable(environment, arena_printf(arena, "HOSTNAME=%s", spec->name));
    add_records(plan, "env", environment);
    json_decref(environment);
}

/* Lets a program that is not root use low ports and ping, unless the user has decided otherwise. */
static void add_sysctls(struct buf *plan, const InstanceSpec *spec, const struct id_ranges *ids, struct arena *arena)
{
    int64_t last = GROUP_IDS_MAX;
    while (last > 0 && id_ranges_outside(ids, true, last - 1) < id_ranges_outside(ids, true, 0)) {
        last /= 2; /* the kernel needs both ends of the range to be mapped, in this order */
    }
    if (config__get(spec, "linux.sysctl.net.ipv4.ip_unprivileged_port_start") == NULL) {
        add_record(plan, "sysctl", "net/ipv4/ip_unprivileged_port_start=0");
    }
    if (config__get(spec, "linux.sysctl.net.ipv4.ping_group_range") == NULL && last > 0) {
        add_record(plan, "sysctl", arena_printf(arena, "net/ipv4/ping_group_range=0 %lld", (long long)last - 1));
    }
}

static bool is_system_init(const char *program)
{
    return str_eq(program, "/sbin/init") || str_eq(program, "/usr/sbin/init") ||
           str_eq(program, "/lib/systemd/systemd") || str_eq(program, "/usr/lib/systemd/systemd");
}

static int write_plan(const struct runtime_start *start, const json_t *image, const struct id_ranges *ids,
                      struct application_start *out, struct error *err)
{
    const InstanceSpec *spec = start->view->spec;
    struct arena *arena = start->view->arena;
    const json_t *args = json_object_get(image, "args");
    int stop = (int)json_integer_value(json_object_get(image, "stop"));
    struct buf plan = {0};
    const bool declines_init = config__get(spec, "oci.init") != NULL && !config__bool(spec, "oci.init");
    const char *program = json_string_value(json_array_get(args, 0)), *streams = config__get(spec, "oci.streams");
    const bool is_system = is_system_init(program); /* it manages the console, and the host finds out its stop signal */
    const bool is_direct = is_system || declines_init || str_eq(program, "/init") || str_eq(program, "/s6-init");
    if (is_direct && str_eq(streams, "pipes")) { /* its last output would be lost */
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Cannot apply oci.streams=pipes: the program runs as process 1");
    }
    if (streams != NULL && !str_eq(streams, "console") && !is_system) {
        add_record(&plan, "streams", streams);
    }
    stop = stop != 0 || is_system ? stop : SIGTERM;
    if (is_direct) {
        add_record(&plan, "direct", "");
        out->halt_signal = stop;
    }
    add_record(&plan, "stop", arena_printf(arena, "%d", stop));
    add_record(&plan, "cwd", json_text(image, "cwd"));
    add_record(&plan, "user", json_text(image, "user"));
    add_records(&plan, "arg", args);
    json_t *volumes = json_object_get(image, "volumes");
    for (void *at = json_object_iter(volumes); at != NULL; at = json_object_iter_next(volumes, at)) {
        add_record(&plan, "volume", arena_printf(arena, "/%s", json_object_iter_key(at)));
    }
    add_environment(&plan, spec, image, arena);
    add_sysctls(&plan, spec, ids, arena);
    const int status = write_file(start, APPLICATION_PLAN, &plan, 0644, err);
    buf_free(&plan);
    return status;
}

/* Each container gets a copy, so that a privileged one cannot change the init of others. */
static int copy_init(const struct runtime_start *start, struct error *err)
{
    struct buf program = {0};
    char *path = program_find("covey-init", err);
    const bool copied = path != NULL && file_read(path, INIT_BYTES_MAX, &program, err) == STATUS_OK &&
                        write_file(start, APPLICATION_INIT, &program, 0755, err) == STATUS_OK;
    buf_free(&program);
    free(path);
    return copied ? STATUS_OK : (int)err->code;
}

static bool is_run_empty(const char *path)
{
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    bool empty = fd >= 0 || errno == ENOENT;
    DIR *directory = fd >= 0 ? fdopendir(fd) : NULL;
    for (const struct dirent *entry; empty && directory != NULL && (entry = readdir(directory)) != NULL;) {
        empty = str_eq(entry->d_name, ".") || str_eq(entry->d_name, "..");
    }
    if (directory != NULL) {
        closedir(directory);
    }
    return empty;
}

static int fill_directory(const struct runtime_start *start, json_t *image, const struct id_ranges *ids,
                          struct application_start *out, struct error *err)
{
    if (override_process(start->view->spec, image, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mkdir(out->directory, 0700) < 0 || chown(out->directory, 0, (gid_t)id_ranges_outside(ids, true, 0)) < 0 ||
        chmod(out->directory, 0750) < 0) {
        return error_errno(err, errno, "Failed to create %s", out->directory);
    }
    struct buf text = {.data = json_dumps(image, JSON_COMPACT)};
    text.len = strlen(text.data);
    const bool written = write_file(start, STARTED_IMAGE_FILE, &text, 0600, err) == STATUS_OK &&
                         copy_init(start, err) == STATUS_OK && write_plan(start, image, ids, out, err) == STATUS_OK;
    buf_free(&text);
    out->empty_run = is_run_empty(arena_printf(start->view->arena, "%s/rootfs/run", start->volume));
    return written ? STATUS_OK : (int)err->code;
}

static void prepare_log_index(const struct runtime_start *start, bool is_application)
{
    const char *path = arena_printf(start->view->arena, "%s/" CONSOLE_INDEX, start->logs);
    if (is_application && config__get(start->view->spec, "oci.streams") != NULL) {
        mknod(path, S_IFREG | 0600, 0); /* it may exist; after another failure, the log has no times */
    } else if (unlink(path) == 0) {
        unlink(arena_printf(start->view->arena, "%s.1", path));
    }
}

int application__begin(struct runtime_start *start, const struct id_ranges *ids, struct application_start *out,
                       struct error *err)
{
    struct device_view *view = start->view;
    const char *directory = arena_printf(view->arena, "%s/" APPLICATION_DIRECTORY, start->directory);
    json_t *image = NULL;
    *out = (struct application_start){0};
    unlink(arena_printf(view->arena, "%s/" APPLICATION_EXIT_LOG, start->logs));
    if (dir_remove_all(directory, err) != STATUS_OK ||
        application__read_image(start->volume, &image, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((image != NULL) != config__bool(view->spec, OCI_INSTANCE_KEY)) {
        devices__decide(view, "container", "oci", image != NULL ? "true" : NULL);
    }
    prepare_log_index(start, image != NULL);
    if (image == NULL) {
        return STATUS_OK;
    }
    out->directory = directory;
    const int status = fill_directory(start, image, ids, out, err);
    json_decref(image);
    return status;
}

/* ---- the network ---- */

struct network_files {
    struct buf plan, hosts;
    const char *nameservers, *domains; /* of the first NIC that has any */
};

static void add_host_names(struct network_files *files, const json_t *addresses, const char *name)
{
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        const char *address = json_string_value(json_array_get(addresses, i));
        buf_printf(&files->hosts, "%.*s\t%s\n", (int)strcspn(address, "/"), address, name);
    }
}

static void add_part(struct network_files *files, const json_t *part, const char *name)
{
    add_host_names(files, json_object_get(part, "inside"), name);
    if (!str_eq(part_text(part, "kind"), address_part.name)) {
        if (!parts__kind(part)->by_start) {
            add_record(&files->plan, "devices", "");
        }
        return;
    }
    add_record(&files->plan, "await", part_text(part, "interface"));
    add_host_names(files, json_object_get(part, "addresses"), name);
    if (str_empty(files->nameservers)) {
        files->nameservers = part_text(part, "nameservers");
        files->domains = part_text(part, "domains");
    }
}

static void add_items(struct buf *out, const char *list, const char *before, const char *after)
{
    for (const char *at = list != NULL ? list : ""; *(at += strspn(at, ", ")) != '\0'; at += strcspn(at, ", ")) {
        buf_printf(out, "%s%.*s%s", before, (int)strcspn(at, ", "), at, after);
    }
}

static void format_resolver(const InstanceSpec *spec, const struct network_files *files, struct buf *out)
{
    const char *nameservers = config__get(spec, "oci.dns.nameservers"), *domains = config__get(spec, "oci.dns.search");
    add_items(out, nameservers != NULL ? nameservers : files->nameservers, "nameserver ", "\n");
    domains = domains != NULL ? domains : files->domains;
    if (out->len > 0 && !str_empty(domains)) {
        buf_puts(out, "search");
        add_items(out, domains, " ", "");
        buf_puts(out, "\n");
    }
}

int application__add_network(const struct runtime_start *start, const struct application_start *application,
                             struct error *err)
{
    const struct device_view *view = start->view;
    struct network_files files = {0};
    struct buf hostname = {0}, resolver = {0};
    const int status = file_read(arena_printf(view->arena, "%s/" APPLICATION_PLAN, application->directory),
                                 PLAN_BYTES_MAX, &files.plan, err);
    buf_printf(&hostname, "%s\n", view->spec->name);
    buf_puts(&files.hosts, "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n");
    const size_t without_name = files.hosts.len;
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        add_part(&files, json_array_get(view->parts, i), view->spec->name);
    }
    if (files.hosts.len == without_name) {
        buf_printf(&files.hosts, "127.0.1.1\t%s\n", view->spec->name);
    }
    for (size_t i = 0; i < view->count; i++) {
        const char *target = device_get(&view->devices[i], "connect");
        if (target != NULL && strstr(target, ":" OCI_PUBLISHED_ADDRESS ":") != NULL) {
            add_record(&files.plan, "local", OCI_PUBLISHED_ADDRESS);
        }
        if (devices__flag(&view->devices[i], "initial.copy", false)) {
            add_record(&files.plan, "fill", arena_printf(view->arena, "/%s", device_get(&view->devices[i], "path")));
        }
    }
    if (disks__root_is_read_only(view)) {
        add_record(&files.plan, "readonly", "");
    }
    format_resolver(view->spec, &files, &resolver);
    const bool written = status == STATUS_OK &&
                         write_file(start, APPLICATION_PLAN, &files.plan, 0644, err) == STATUS_OK &&
                         write_file(start, "hosts", &files.hosts, 0644, err) == STATUS_OK &&
                         write_file(start, "hostname", &hostname, 0644, err) == STATUS_OK &&
                         (resolver.len == 0 || write_file(start, "resolv.conf", &resolver, 0644, err) == STATUS_OK);
    buf_free(&files.plan);
    buf_free(&files.hosts);
    buf_free(&hostname);
    buf_free(&resolver);
    return written ? STATUS_OK : (int)err->code;
}
