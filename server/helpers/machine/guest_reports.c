/* See guest_reports.h. */
#include "guest_reports.h"

#include <arpa/inet.h>
#include <limits.h>
#include <net/if.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

enum {
    TEXT_BYTES_MAX = 400,
    WORD_BYTES_MAX = 64, /* an InfiniBand address has 59 */
    /* A few bytes from qemu-guest-agent become a complete interface, and the daemon must be able to receive all. */
    QEMU_INTERFACES_MAX = 1000,
    QEMU_ADDRESSES_MAX = 4000,
    PERMISSIONS = 0777,
    NS_PER_SECOND = 1000 * 1000 * 1000,
};
#define YEAR_1 INT64_C(-62135596800) /* the range of the API's times */
#define YEAR_10000 INT64_C(253402300800)

/* ---- values ---- */

/* jansson has checked that the text is UTF-8. Terminals also obey the control characters U+0080 to U+009F. */
static size_t control_length(const char *text)
{
    const unsigned char *bytes = (const unsigned char *)text;
    if (bytes[0] < ' ' || bytes[0] == 0x7f) {
        return 1;
    }
    return bytes[0] == 0xc2 && bytes[1] < 0xa0 ? 2 : 0;
}

json_t *guest_reports__text(const json_t *value)
{
    const char *text = json_is_string(value) ? json_string_value(value) : "";
    size_t end = strnlen(text, TEXT_BYTES_MAX), length = 0;
    while (((unsigned char)text[end] & 0xc0) == 0x80) { /* inside a character */
        end--;
    }
    char clean[TEXT_BYTES_MAX];
    for (size_t i = 0; i < end;) {
        const size_t control = control_length(text + i);
        clean[length++] = (char)(control > 0 ? '?' : text[i]);
        i += control > 0 ? control : 1;
    }
    return json_stringn(clean, length);
}

static bool is_plain(const char *text, size_t bytes_max)
{
    if (text == NULL || strlen(text) > bytes_max) {
        return false;
    }
    while (*text != '\0' && control_length(text) == 0) {
        text++;
    }
    return *text == '\0';
}

static bool is_in_range(const json_t *value, int64_t min, int64_t max)
{
    return json_is_integer(value) && json_integer_value(value) >= min && json_integer_value(value) <= max;
}

/* These two take a list of keys that ends with NULL. */
static void copy_numbers(json_t *to, const json_t *from, const char *const *keys)
{
    for (; *keys != NULL; keys++) {
        const json_t *value = json_object_get(from, *keys);
        json_object_set_new(to, *keys, json_integer(is_in_range(value, 0, INT64_MAX) ? json_integer_value(value) : 0));
    }
}

static void copy_words(json_t *to, const json_t *from, const char *const *keys)
{
    for (; *keys != NULL; keys++) {
        const char *word = json_string_value(json_object_get(from, *keys));
        json_object_set_new(to, *keys, json_string(is_plain(word, WORD_BYTES_MAX) ? word : ""));
    }
}

int guest_reports__status(const json_t *answer, struct error *err)
{
    if (json_object_get(answer, "error") == NULL) {
        return STATUS_OK;
    }
    const json_t *code = json_object_get(answer, "code");
    json_t *text = guest_reports__text(json_object_get(answer, "error"));
    /* A guest must not make a client believe that its login has failed. */
    error_set(
        err, is_in_range(code, 1, STATUS_UNAUTHENTICATED - 1) ? (enum status)json_integer_value(code) : STATUS_INTERNAL,
        "%s", json_string_length(text) > 0 ? json_string_value(text) : "The VM agent gave no reason");
    json_decref(text);
    return (int)err->code;
}

/* ---- state ---- */

static json_t *read_addresses(const json_t *list)
{
    static const char *const words[] = {"family", "address", "netmask", "scope", NULL};
    json_t *addresses = json_array();
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *one = json_array_get(list, i);
        const char *family = json_string_value(json_object_get(one, "family"));
        const char *text = json_string_value(json_object_get(one, "address"));
        struct in6_addr parsed;
        if (text != NULL && (str_eq(family, "inet") || str_eq(family, "inet6")) &&
            inet_pton(str_eq(family, "inet") ? AF_INET : AF_INET6, text, &parsed) == 1) {
            json_t *address = json_object();
            copy_words(address, one, words);
            json_array_append_new(addresses, address);
        }
    }
    return addresses;
}

static json_t *read_interface(const json_t *from)
{
    static const char *const words[] = {"hwaddr", "state", "type", NULL}, *const numbers[] = {"mtu", NULL};
    static const char *const counter_names[] = {"bytes_received",
                                                "bytes_sent",
                                                "packets_received",
                                                "packets_sent",
                                                "errors_received",
                                                "errors_sent",
                                                "packets_dropped_inbound",
                                                "packets_dropped_outbound",
                                                NULL};
    json_t *interface = json_object(), *counters = json_object();
    copy_words(interface, from, words);
    copy_numbers(interface, from, numbers);
    copy_numbers(counters, json_object_get(from, "counters"), counter_names);
    json_object_set_new(interface, "counters", counters);
    json_object_set_new(interface, "addresses", read_addresses(json_object_get(from, "addresses")));
    return interface;
}

json_t *guest_reports__state(const json_t *answer)
{
    static const char *const numbers[] = {"processes", "memory", "swap", NULL};
    json_t *state = json_object(), *network = json_object(), *interfaces = json_object_get(answer, "network");
    const char *name = NULL;
    const json_t *interface = NULL;
    copy_numbers(state, answer, numbers);
    json_object_foreach(interfaces, name, interface)
    {
        /* Without this check, a few bytes of the answer could become a complete interface. */
        const bool complete = json_object_size(json_object_get(interface, "counters")) >= 8;
        if (complete && name[0] != '\0' && is_plain(name, IF_NAMESIZE - 1)) {
            json_object_set_new(network, name, read_interface(interface));
        }
    }
    json_object_set_new(state, "network", network);
    return state;
}

/* ---- the state from qemu-guest-agent ---- */

static const char *find_scope(int family, const struct in6_addr *address)
{
    const uint8_t *bytes = address->s6_addr;
    if (family == AF_INET) {
        return bytes[0] == 127 ? "local" : bytes[0] == 169 && bytes[1] == 254 ? "link" : "global";
    }
    return IN6_IS_ADDR_LOOPBACK(address) ? "local" : IN6_IS_ADDR_LINKLOCAL(address) ? "link" : "global";
}

/* Windows appends the zone to an IPv6 address, and reports a prefix of -1 if it knows none. Returns NULL if the address
 * is invalid. */
static json_t *read_qemu_address(const json_t *from)
{
    const char *given = json_string_value(json_object_get(from, "ip-address"));
    const json_t *prefix = json_object_get(from, "prefix");
    struct in6_addr address = {0};
    char text[INET6_ADDRSTRLEN];
    if (given == NULL || strcspn(given, "%") >= sizeof text) {
        return NULL;
    }
    snprintf(text, sizeof text, "%.*s", (int)strcspn(given, "%"), given);
    const int family = strchr(text, ':') != NULL ? AF_INET6 : AF_INET, bits = family == AF_INET ? 32 : 128;
    if (inet_pton(family, text, &address) != 1) {
        return NULL;
    }
    return json_pack("{s:s, s:s, s:o, s:s}", "family", family == AF_INET ? "inet" : "inet6", "address", text, "netmask",
                     json_sprintf("%d", is_in_range(prefix, 0, bits) ? (int)json_integer_value(prefix) : bits), "scope",
                     find_scope(family, &address));
}

static json_t *read_qemu_counters(const json_t *statistics)
{
    static const char *const names[][2] = {{"bytes_received", "rx-bytes"},
                                           {"bytes_sent", "tx-bytes"},
                                           {"packets_received", "rx-packets"},
                                           {"packets_sent", "tx-packets"},
                                           {"errors_received", "rx-errs"},
                                           {"errors_sent", "tx-errs"},
                                           {"packets_dropped_inbound", "rx-dropped"},
                                           {"packets_dropped_outbound", "tx-dropped"}};
    json_t *counters = json_object();
    for (size_t i = 0; i < countof(names); i++) {
        const json_t *value = json_object_get(statistics, names[i][1]);
        json_object_set_new(counters, names[i][0],
                            json_integer(is_in_range(value, 0, INT64_MAX) ? json_integer_value(value) : 0));
    }
    return counters;
}

/* The agent reports neither the MTU nor the state. *budget counts the addresses that may still be added. */
static json_t *read_qemu_interface(const json_t *from, size_t *budget)
{
    const json_t *list = json_object_get(from, "ip-addresses");
    const char *hwaddr = json_string_value(json_object_get(from, "hardware-address"));
    json_t *addresses = json_array();
    bool loopback = false;
    for (size_t i = 0; i < json_array_size(list) && *budget > 0; i++) {
        json_t *address = read_qemu_address(json_array_get(list, i));
        if (address != NULL) {
            loopback = loopback || str_eq(json_string_value(json_object_get(address, "scope")), "local");
            json_array_append_new(addresses, address);
            --*budget;
        }
    }
    return json_pack(
        "{s:s, s:s, s:s, s:i, s:o, s:o}", "hwaddr", !loopback && is_plain(hwaddr, WORD_BYTES_MAX) ? hwaddr : "",
        "state", json_array_size(addresses) > 0 ? "up" : "unknown", "type", loopback ? "loopback" : "broadcast", "mtu",
        0, "counters", read_qemu_counters(json_object_get(from, "statistics")), "addresses", addresses);
}

json_t *guest_reports__qemu_state(const json_t *interfaces)
{
    json_t *network = json_object();
    size_t budget = QEMU_ADDRESSES_MAX;
    for (size_t i = 0; i < json_array_size(interfaces) && json_object_size(network) < QEMU_INTERFACES_MAX; i++) {
        const json_t *one = json_array_get(interfaces, i);
        const char *name = json_string_value(json_object_get(one, "name"));
        if (!str_empty(name) && is_plain(name, WORD_BYTES_MAX)) { /* the names of Windows are longer than Linux's */
            json_object_set_new(network, name, read_qemu_interface(one, &budget));
        }
    }
    return json_pack("{s:o}", "network", network);
}

/* ---- metrics ---- */

struct table_shape {
    const char *name;
    size_t labels, numbers;
};

/* Returns the known columns, or NULL. Appends the labels to `key`. */
static json_t *read_row(const json_t *from, const struct table_shape *shape, struct buf *key)
{
    json_t *row = json_array();
    for (size_t i = 0; i < shape->labels + shape->numbers; i++) {
        json_t *value = json_array_get(from, i);
        if (i < shape->labels ? !is_plain(json_string_value(value), PATH_MAX) : !is_in_range(value, 0, INT64_MAX)) {
            json_decref(row);
            return NULL;
        }
        buf_printf(key, "%s\n", i < shape->labels ? json_string_value(value) : "");
        json_array_append(row, value);
    }
    return row;
}

/* Two samples with the same labels would make a scrape invalid. */
static json_t *read_table(const json_t *from, const struct table_shape *shape)
{
    json_t *rows = json_array(), *seen = json_object();
    for (size_t i = 0; i < json_array_size(from); i++) {
        struct buf key = {0};
        json_t *row = read_row(json_array_get(from, i), shape, &key);
        if (row != NULL && json_object_get(seen, key.data) == NULL) {
            json_object_set_new(seen, key.data, json_true());
            json_array_append(rows, row);
        }
        json_decref(row);
        buf_free(&key);
    }
    json_decref(seen);
    return rows;
}

json_t *guest_reports__metrics(const json_t *answer)
{
    static const struct table_shape shapes[] = {{"cpu", 2, 1},        {"memory", 1, 1},  {"disk", 1, 4},
                                                {"filesystem", 3, 3}, {"network", 1, 8}, {"processes", 0, 1}};
    json_t *tables = json_object();
    for (size_t i = 0; i < countof(shapes); i++) {
        json_object_set_new(tables, shapes[i].name, read_table(json_object_get(answer, shapes[i].name), &shapes[i]));
    }
    return tables;
}

/* ---- files ---- */

json_t *guest_reports__file_header(const json_t *header)
{
    static const struct {
        const char *key;
        int64_t max;
    } fields[] = {{"size", INT64_MAX},
                  {"uid", UINT32_MAX},
                  {"gid", UINT32_MAX},
                  {"mode", PERMISSIONS},
                  {"modified_ns", NS_PER_SECOND - 1}};
    const char *type = json_string_value(json_object_get(header, "type"));
    if (!str_eq(type, "file") && !str_eq(type, "directory") && !str_eq(type, "symlink")) {
        return NULL;
    }
    const json_t *time = json_object_get(header, "modified_s");
    json_t *out = json_pack("{s:s, s:I}", "type", type, "modified_s",
                            is_in_range(time, YEAR_1, YEAR_10000 - 1) ? json_integer_value(time) : 0);
    for (size_t i = 0; i < countof(fields); i++) {
        json_t *value = json_object_get(header, fields[i].key);
        if (!is_in_range(value, 0, fields[i].max)) {
            json_decref(out);
            return NULL;
        }
        json_object_set(out, fields[i].key, value);
    }
    return out;
}

bool guest_reports__are_names(const char *data, size_t length)
{
    if (length > 0 && data[length - 1] != '\0') {
        return false;
    }
    for (size_t at = 0; at < length; at += strlen(data + at) + 1) {
        const char *name = data + at;
        if (name[0] == '\0' || strchr(name, '/') != NULL || str_eq(name, ".") || str_eq(name, "..")) {
            return false;
        }
    }
    return true;
}
