/* The settings of a container that Proxmox VE passes on to LXC: its UID/GID map and its first program. See
 * proxmox_guest.h. */
#include "proxmox_guest.h"

#include "ovf.h"
#include "server/model/instances/oci_rules.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum {
    SHARED_BASE = 100000, /* of the map that containers share; the IDs below it belong to the host's own users */
    SHARED_IDS = 65536,
    VALUE_BYTES_MAX = 64 << 10, /* of an instance's key */
};
#define SYSTEM_INIT "/sbin/init"

/* ---- the UID/GID map ---- */

struct map_line {
    const char *kind; /* as in raw.idmap */
    int64_t inside, host, size;
};

/* Old versions have the second name. */
static bool is_map_key(const char *key)
{
    return str_eq(key, "lxc.idmap") || str_eq(key, "lxc.id_map");
}

/* Parses "u 0 100000 65536". */
static bool parse_map_line(const char *text, struct arena *arena, struct map_line *out)
{
    char *position = NULL;
    const char *kind = strtok_r(arena_strdup(arena, text), " \t", &position);
    int64_t *const numbers[] = {&out->inside, &out->host, &out->size};
    if (!str_eq(kind, "u") && !str_eq(kind, "g")) {
        return false;
    }
    out->kind = str_eq(kind, "u") ? "uid" : "gid";
    for (size_t i = 0; i < countof(numbers); i++) {
        const char *word = strtok_r(NULL, " \t", &position);
        if (word == NULL || parse_i64(word, 0, UINT32_MAX, numbers[i]) != 0) {
            return false;
        }
    }
    return strtok_r(NULL, " \t", &position) == NULL && out->size > 0 && out->inside + out->size <= UINT32_MAX &&
           out->host + out->size <= UINT32_MAX;
}

static void add_raw_line(const struct map_line *line, struct buf *raw)
{
    const long long host = line->host, inside = line->inside, more = line->size - 1;
    if (more == 0) {
        buf_printf(raw, "\n%s %lld %lld", line->kind, host, inside);
    } else {
        buf_printf(raw, "\n%s %lld-%lld %lld-%lld", line->kind, host, host + more, inside, inside + more);
    }
}

struct map_summary {
    struct buf raw;     /* the lines for the host's own users and groups, each after a line break */
    bool has_own_range; /* its root was not that of the other containers */
    bool is_large;
};

/* The other lines only say where the container's range was, and this host has ranges of its own. */
static void read_map_line(struct proxmox_guest *guest, struct proxmox_setting *setting, struct map_summary *map)
{
    struct map_line line;
    const char *text = ovf__printable(proxmox_setting__value(setting), &guest->arena);
    if (!parse_map_line(text, &guest->arena, &line)) {
        proxmox_guest__note(guest, "The line \"%s\" of the UID/GID map is invalid, and was left out", text);
    } else if (line.host == 0) {
        proxmox_guest__note(guest, "The line \"%s\" of the UID/GID map was left out, because it has the host's root",
                            text);
    } else if (line.host < SHARED_BASE || line.host == line.inside) {
        add_raw_line(&line, &map->raw);
    } else {
        map->has_own_range |= line.inside == 0 && line.host >= SHARED_BASE + SHARED_IDS;
        map->is_large |= line.inside + line.size > SHARED_IDS;
    }
}

bool proxmox_lxc__read_map(struct proxmox_guest *guest)
{
    struct map_summary map = {0};
    bool found = false;
    for (size_t i = 0; i < guest->config.count; i++) {
        if (is_map_key(guest->config.settings[i].key)) {
            read_map_line(guest, &guest->config.settings[i], &map);
            found = true;
        }
    }
    if (map.raw.len > 0) {
        proxmox_guest__set(guest, "raw.idmap", "%s", map.raw.data + 1);
    }
    if (map.has_own_range && map.is_large) {
        proxmox_guest__note(guest, "The container had a range of host IDs of its own, and now shares one; to separate "
                                   "it, set security.idmap.isolated and security.idmap.size");
    } else if (map.has_own_range) {
        proxmox_guest__set(guest, "security.idmap.isolated", "true");
    }
    buf_free(&map.raw);
    return found;
}

/* ---- the first program ---- */

/* Leaves the setting unused, and thus named in a note, unless the key can have its value. */
static void carry_over(struct proxmox_guest *guest, const char *former_key, const char *key,
                       int (*check)(const char *value, struct error *err))
{
    struct proxmox_setting *setting = proxmox_config__find(&guest->config, former_key);
    if (setting != NULL && strlen(setting->value) <= VALUE_BYTES_MAX &&
        check(setting->value, ERROR_IGNORED) == STATUS_OK) {
        proxmox_guest__set(guest, key, "%s", proxmox_setting__value(setting));
    }
}

static int check_id(const char *value, struct error *err)
{
    int64_t id = 0;
    return parse_i64(value, 0, UINT32_MAX - 1, &id) == 0 ? STATUS_OK
                                                         : error_set(err, STATUS_INVALID_ARGUMENT, "It is no ID");
}

static void read_variables(struct proxmox_guest *guest)
{
    json_t *words = json_array();
    for (size_t i = 0; i < guest->config.count; i++) {
        struct proxmox_setting *setting = &guest->config.settings[i];
        const size_t name = strcspn(setting->value, "=");
        if ((str_eq(setting->key, "lxc.environment.runtime") || str_eq(setting->key, "lxc.environment")) && name > 0 &&
            setting->value[name] == '=') {
            json_array_append_new(words, json_string(proxmox_setting__value(setting)));
        }
    }
    char *text = command_join(words, 0);
    if (!str_empty(text) && strlen(text) <= VALUE_BYTES_MAX && oci_check_variables(text, ERROR_IGNORED) == STATUS_OK) {
        proxmox_guest__set(guest, "oci.environment", "%s", text);
    } else if (!str_empty(text)) {
        proxmox_guest__warn(guest, "The program lacks its environment variables, because oci.environment cannot hold "
                                   "them; set them as environment.NAME");
    }
    free(text);
    json_decref(words);
}

/* Proxmox VE separates the items with spaces. */
static void read_list(struct proxmox_guest *guest, const char *former_key, const char *key,
                      int (*check)(const char *value, struct error *err))
{
    struct proxmox_setting *setting = proxmox_config__find(&guest->config, former_key);
    char *position = NULL, *text = arena_strdup(&guest->arena, setting != NULL ? setting->value : "");
    const char *list = "";
    for (const char *item = strtok_r(text, " ,;", &position); item != NULL; item = strtok_r(NULL, " ,;", &position)) {
        list = arena_printf(&guest->arena, "%s%s%s", list, *list != '\0' ? "," : "", item);
    }
    if (setting != NULL) {
        setting->value = list;
        carry_over(guest, former_key, key, check);
    }
}

/* The keys of the instance have the process, so the file needs only the signal that stops it. */
static const char *write_runtime_config(struct proxmox_guest *guest)
{
    struct proxmox_setting *halt = proxmox_config__find(&guest->config, "lxc.signal.halt");
    const char *stop = halt != NULL && signal_parse(halt->value) != 0 ? proxmox_setting__value(halt) : NULL;
    json_t *config = json_pack("{s:s, s:{s:[], s:s}, s:{s:s}, s:{s:s*}}", "ociVersion", "1.0.2", "process", "args",
                               "cwd", "/", "root", "path", "rootfs", "annotations", OCI_STOP_SIGNAL_ANNOTATION, stop);
    char *text = json_dumps(config, JSON_COMPACT);
    const char *copy = arena_strdup(&guest->arena, text);
    free(text);
    json_decref(config);
    return copy;
}

static void warn_of_other_program(struct proxmox_guest *guest, struct proxmox_setting *setting)
{
    if (setting != NULL && !str_eq(proxmox_setting__value(setting), SYSTEM_INIT)) {
        proxmox_guest__warn(guest,
                            "The container runs " SYSTEM_INIT " instead of \"%s\", and does not start if it lacks that "
                            "program; to change it, set lxc.init.cmd in the key raw.lxc",
                            ovf__printable(setting->value, &guest->arena));
    }
}

const char *proxmox_lxc__read_program(struct proxmox_guest *guest)
{
    struct proxmox_setting *entrypoint = proxmox_config__find(&guest->config, "entrypoint");
    struct proxmox_setting *command = proxmox_config__find(&guest->config, "lxc.init.cmd"); /* it takes precedence */
    struct proxmox_setting *program = command != NULL ? command : entrypoint;
    proxmox_setting__value(entrypoint);
    if (entrypoint == NULL || str_eq(program->value, SYSTEM_INIT) || strlen(program->value) > VALUE_BYTES_MAX ||
        oci_check_command(program->value, ERROR_IGNORED) != STATUS_OK) {
        warn_of_other_program(guest, program);
        return NULL;
    }
    proxmox_guest__set(guest, "oci.entrypoint", "%s", proxmox_setting__value(program));
    carry_over(guest, "lxc.init.cwd", "oci.cwd", oci_check_directory);
    carry_over(guest, "lxc.init.uid", "oci.uid", check_id);
    carry_over(guest, "lxc.init.gid", "oci.gid", check_id);
    read_list(guest, "nameserver", "oci.dns.nameservers", oci_check_nameservers);
    read_list(guest, "searchdomain", "oci.dns.search", oci_check_domains);
    read_variables(guest);
    proxmox_guest__get(guest, "cmode"); /* the program has the console here too */
    return write_runtime_config(guest);
}
