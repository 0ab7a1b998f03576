/* Reads the packets that ovn-controller has logged for ACLs. Such a line is, without the line break:
 *
 *   2026-01-02T03:04:05.678Z|00012|acl_log(ovn_pinctrl0)|INFO|name="NAME", verdict=drop, severity=info,
 *   direction=to-lport: tcp,vlan_tci=0x0000,…,nw_src=10.0.0.2,nw_dst=10.0.0.3,…,tp_src=1234,tp_dst=80,tcp_flags=syn
 *
 * Older versions of OVN omit the direction. */
#include "ovn_private.h"

#include <errno.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    PAGE_BYTES = 2 << 20,      /* of the log, so that the entries fit into one message */
    LINE_BYTES_MAX = 16 << 10, /* a logged packet takes about 400; longer lines are something else */
};

/* The value of `key` in a comma-separated list of KEY=VALUE; NULL if it is absent. */
static const char *find_value(const char *list, const char *key, struct arena *arena)
{
    const size_t length = strlen(key);
    for (const char *at = list; *at != '\0'; at += strcspn(at, ",")) {
        at += strspn(at, ", ");
        if (strncmp(at, key, length) == 0 && at[length] == '=') {
            return arena_strndup(arena, at + length + 1, strcspn(at + length + 1, ","));
        }
    }
    return NULL;
}

static void add_field(struct buf *entry, const char *name, const char *value)
{
    if (value != NULL) {
        buf_printf(entry, "%s\"%s\":", entry->len > 0 ? "," : "{", name);
        buf_json_string(entry, value);
    }
}

/* `rule` has the name and the verdict, and `packet` the protocol and the headers. */
static char *format_entry(const char *time, const char *rule, const char *packet, struct arena *arena)
{
    const char *verdict = find_value(rule, "verdict", arena);
    const bool ipv4 = find_value(packet, "nw_src", arena) != NULL;
    const char *source = find_value(packet, ipv4 ? "nw_src" : "ipv6_src", arena);
    const char *destination = find_value(packet, ipv4 ? "nw_dst" : "ipv6_dst", arena);
    if (verdict == NULL || source == NULL || destination == NULL) {
        return NULL;
    }
    struct buf entry = {0};
    add_field(&entry, "time", time);
    add_field(&entry, "proto", arena_strndup(arena, packet, strcspn(packet, ",")));
    add_field(&entry, "src", source);
    add_field(&entry, "dst", destination);
    add_field(&entry, "src_port", find_value(packet, "tp_src", arena));
    add_field(&entry, "dst_port", find_value(packet, "tp_dst", arena));
    add_field(&entry, "icmp_type", find_value(packet, "icmp_type", arena));
    add_field(&entry, "icmp_code", find_value(packet, "icmp_code", arena));
    add_field(&entry, "action", verdict);
    char *text = arena_printf(arena, "%s}", entry.data);
    buf_free(&entry);
    return text;
}

char *ovn__parse_acl_log_line(const char *line, const char *prefix, struct arena *arena)
{
    const char *fields[5] = {line}; /* time, serial number, module, level, message */
    for (size_t i = 1; i < countof(fields); i++) {
        const char *bar = strchr(fields[i - 1], '|');
        if (bar == NULL) {
            return NULL;
        }
        fields[i] = bar + 1;
    }
    const char *message = fields[4];
    const char *packet = strstr(message, ": ");
    int64_t seconds = 0;
    int32_t nanoseconds = 0;
    char time[40];
    if (!str_prefix(fields[2], "acl_log") || !str_prefix(message, "name=\"") ||
        !str_prefix(message + strlen("name=\""), prefix) || packet == NULL ||
        time_parse_rfc3339_parts(arena_strndup(arena, line, strcspn(line, "|")), &seconds, &nanoseconds) != 0) {
        return NULL;
    }
    time_rfc3339_parts(seconds, 0, time, sizeof time);
    return format_entry(time, arena_strndup(arena, message, (size_t)(packet - message)), packet + strlen(": "), arena);
}

/* Reads whole lines only, because ovn-controller may be writing the last one. */
static void read_page(FILE *file, const Covey__Internal__V1__ReadAclLogRequest *request, struct arena *arena,
                      Covey__Internal__V1__AclLogPage *out)
{
    char line[LINE_BYTES_MAX];
    while (fgets(line, sizeof line, file) != NULL) {
        char *end = strchr(line, '\n');
        if (end != NULL) {
            *end = '\0';
            char *entry = ovn__parse_acl_log_line(line, request->prefix, arena);
            if (entry != NULL) {
                out->entries = arena_grow(arena, out->entries, out->n_entries, sizeof *out->entries);
                out->entries[out->n_entries++] = entry;
            }
        }
        if (ftello(file) - request->offset >= PAGE_BYTES) {
            out->next_offset = ftello(file);
            return;
        }
    }
}

int ovn__read_acl_log(const Covey__Internal__V1__ReadAclLogRequest *request, struct arena *arena,
                      Covey__Internal__V1__AclLogPage *out, struct error *err)
{
    char *path = ovs__path("OVN_LOGDIR", "/var/log/ovn", "ovn-controller.log");
    FILE *file = fopen(path, "re");
    int status = STATUS_OK;
    if (file == NULL || fseeko(file, request->offset, SEEK_SET) < 0) {
        status = error_errno(err, errno, "Failed to open %s", path);
    } else {
        read_page(file, request, arena, out);
        status = ferror(file) ? error_errno(err, EIO, "Failed to read %s", path) : STATUS_OK;
    }
    if (file != NULL) {
        fclose(file);
    }
    free(path);
    return status;
}
