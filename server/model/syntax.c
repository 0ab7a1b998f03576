/* See syntax.h. */
#include "syntax.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

enum { MAC_TEXT_BYTES = 17 };

static bool consists_of(const char *text, const char *characters)
{
    return text[strspn(text, characters)] == '\0';
}

/* ---- names ---- */

bool plain_name_valid(const char *name, size_t length_max)
{
    return !str_empty(name) && strlen(name) <= length_max && consists_of(name, ALPHANUMERIC "-_.") && name[0] != '-' &&
           name[0] != '.';
}

static const char *member_name_problem(const char *name)
{
    if (plain_name_valid(name, PLAIN_NAME_MAX)) {
        return str_eq(name, "none") ? "Name cannot be \"none\"" : NULL;
    }
    if (name[0] == '\0' || strlen(name) > PLAIN_NAME_MAX) {
        return "Name must be 1-63 characters long";
    }
    return strchr("@-.", name[0]) != NULL ? "Name must not start with \"@\", \"-\" or \".\""
                                          : "Name can only contain letters, digits, \"-\", \"_\" and \".\"";
}

int member_name_check(const char *name, struct error *err)
{
    const char *problem = member_name_problem(name);
    return problem == NULL ? STATUS_OK : error_invalid(err, "server_name", "Invalid cluster member name: %s", problem);
}

const char *host_label_problem(const char *name)
{
    if (str_empty(name) || strlen(name) > DOMAIN_LABEL_MAX) {
        return "Name must be 1-63 characters long";
    }
    if (name[0] == '-') {
        return "Name must not start with \"-\" character";
    }
    if (name[strlen(name) - 1] == '-') {
        return "Name must not end with \"-\" character";
    }
    return consists_of(name, ALPHANUMERIC "-") ? NULL : "Name can only contain alphanumeric and hyphen characters";
}

int instance_name_check(const char *name, struct error *err)
{
    const char *problem = host_label_problem(name);
    if (name != NULL && strchr(name, '/') != NULL) {
        problem = "The character \"/\" is reserved for snapshots";
    } else if (name != NULL && isdigit((unsigned char)name[0]) && strlen(name) <= DOMAIN_LABEL_MAX) {
        problem = "Name must not start with a number";
    }
    return problem == NULL ? STATUS_OK : error_invalid(err, "name", "Invalid instance name: %s", problem);
}

int domain_name_check(const char *name, struct error *err)
{
    if (strlen(name) > DOMAIN_NAME_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "a DNS name has at most %d characters", DOMAIN_NAME_MAX);
    }
    for (const char *label = name;; label++) {
        const size_t length = strcspn(label, ".");
        if (length == 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "a DNS name has no empty label and no final dot");
        }
        if (length > DOMAIN_LABEL_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "a DNS label has at most %d characters", DOMAIN_LABEL_MAX);
        }
        if (strspn(label, ALPHANUMERIC "-_/") != length) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "a DNS label has only letters, digits, -, _ and /");
        }
        label += length;
        if (*label == '\0') {
            return STATUS_OK;
        }
    }
}

bool host_name_valid(const char *name)
{
    if (!plain_name_valid(name, DOMAIN_NAME_MAX + strlen("."))) {
        return false;
    }
    char *relative = xstrdup(name), *last = relative + strlen(relative) - 1;
    if (*last == '.') {
        *last = '\0';
    }
    const bool valid = domain_name_check(relative, ERROR_IGNORED) == STATUS_OK;
    free(relative);
    return valid;
}

bool interface_name_valid(const char *name)
{
    for (const char *c = name; *c != '\0'; c++) {
        if (*c <= ' ' || *c > '~' || *c == '/' || *c == ':') {
            return false;
        }
    }
    return name[0] != '\0' && strlen(name) < IFNAMSIZ && !str_eq(name, ".") && !str_eq(name, "..");
}

bool plain_interface_name_valid(const char *name)
{
    return plain_name_valid(name, IFNAMSIZ - 1);
}

/* ---- addresses ---- */

bool ipv4_valid(const char *text)
{
    struct in_addr address;
    return inet_pton(AF_INET, text, &address) == 1;
}

bool ipv6_valid(const char *text)
{
    struct in6_addr address;
    return inet_pton(AF_INET6, text, &address) == 1;
}

bool ip_valid(const char *text)
{
    return ipv4_valid(text) || ipv6_valid(text);
}

bool device_is_mac(const char *text)
{
    if (strlen(text) != MAC_TEXT_BYTES) {
        return false;
    }
    for (size_t i = 0; i < MAC_TEXT_BYTES; i++) {
        if (i % 3 == 2 ? text[i] != ':' : !isxdigit((unsigned char)text[i])) {
            return false;
        }
    }
    return true;
}

bool mac_unicast_valid(const char *text)
{
    return device_is_mac(text) && (strtoul(text, NULL, 16) & 1) == 0 && !consists_of(text, "0:");
}

/* ---- paths and lists ---- */

bool path_valid(const char *path)
{
    for (const char *part = path; *part != '\0'; part += *part == '/') {
        const size_t length = strcspn(part, "/");
        if (length == strlen("..") && str_prefix(part, "..")) {
            return false;
        }
        part += length;
    }
    for (const char *c = path; *c != '\0'; c++) {
        if (isascii((unsigned char)*c) && iscntrl((unsigned char)*c)) {
            return false;
        }
    }
    return path[0] != '\0';
}

bool absolute_path_valid(const char *path)
{
    return path[0] == '/' && path_valid(path);
}

char *list_find_invalid(const char *list, bool (*item_valid)(const char *item))
{
    for (const char *at = list;; at++) {
        at += strspn(at, " ");
        const size_t length = strcspn(at, ",");
        size_t bare = length;
        while (bare > 0 && at[bare - 1] == ' ') {
            bare--;
        }
        char *item = xasprintf("%.*s", (int)bare, at);
        if (!item_valid(item)) {
            return item;
        }
        free(item);
        at += length;
        if (*at == '\0') {
            return NULL;
        }
    }
}

bool list_valid(const char *list, size_t count_max, bool (*item_valid)(const char *item))
{
    size_t count = 1;
    for (const char *c = list; *c != '\0'; c++) {
        count += *c == ',';
    }
    if (count > count_max) {
        return false;
    }
    char *invalid = list_find_invalid(list, item_valid);
    const bool valid = invalid == NULL;
    free(invalid);
    return valid;
}

bool config__next_item(const char **at, char *out, size_t size)
{
    if (*at == NULL) {
        return false;
    }
    *at += strspn(*at, ", ");
    const size_t length = strcspn(*at, ", ");
    if (length == 0) {
        return false;
    }
    snprintf(out, size, "%.*s", (int)length, *at);
    *at += length;
    return true;
}
