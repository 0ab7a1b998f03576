/* See acme_rules.h. */
#include "acme_rules.h"

#include "proto/core/cleanup.h"
#include "server/model/address.h"
#include "server/model/syntax.h"
#include <string.h>

enum {
    DOMAINS_MAX = 100, /* of one certificate, at the common authorities */
    DOMAIN_BYTES_MAX = 253,
    LABEL_BYTES_MAX = 63,
    EMAIL_BYTES_MAX = 200, /* lego uses the address in file names */
    TOKEN_BYTES_MAX = 256,
    ENVIRONMENT_BYTES_MAX = 32 << 10,
    ADDRESS_BYTES_MAX = 300,
    DNS_PORT = 53,
};

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

char **acme_split(const char *list, const char *separators, struct arena *arena)
{
    char *copy = arena_strdup(arena, list != NULL ? list : ""), *rest = NULL;
    char **items = arena_alloc(arena, (strlen(copy) / 2 + 2) * sizeof *items);
    size_t count = 0;
    for (char *item = strtok_r(copy, separators, &rest); item != NULL; item = strtok_r(NULL, separators, &rest)) {
        items[count++] = item;
    }
    return items;
}

char **acme_environment(const char *value, struct arena *arena)
{
    char **lines = acme_split(str_skip_bom(value), "\r\n", arena);
    size_t count = 0;
    for (size_t i = 0; lines[i] != NULL; i++) {
        char *line = lines[i] + strspn(lines[i], " \t"), *end = line + strlen(line);
        while (end > line && (end[-1] == ' ' || end[-1] == '\t')) {
            *--end = '\0';
        }
        line += str_prefix(line, "export ") ? strlen("export ") : 0;
        char *text = strchr(line, '=');
        if (text != NULL && end - text >= 3 && (text[1] == '"' || text[1] == '\'') && end[-1] == text[1]) {
            end[-1] = '\0';
            memmove(text + 1, text + 2, (size_t)(end - text - 2));
        }
        if (*line != '\0' && *line != '#') {
            lines[count++] = line;
        }
    }
    lines[count] = NULL;
    return lines;
}

static bool is_domain(const char *name)
{
    const char *label = str_prefix(name, "*.") ? name + 2 : name;
    if (strlen(name) > DOMAIN_BYTES_MAX || strchr(label, '.') == NULL || ip_valid(name)) {
        return false;
    }
    for (;; label++) {
        const size_t length = strspn(label, ALPHANUMERIC "-");
        if (length == 0 || length > LABEL_BYTES_MAX || label[0] == '-' || label[length - 1] == '-') {
            return false;
        }
        label += length;
        if (*label != '.') {
            return *label == '\0';
        }
    }
}

static int check_domains(char *const *domains, struct error *err)
{
    size_t count = 0;
    for (; domains[count] != NULL; count++) {
        if (!is_domain(domains[count])) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "\"%.100s\" must be a DNS name such as cloud.example.net, without a scheme or port",
                             domains[count]);
        }
    }
    return count >= 1 && count <= DOMAINS_MAX
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Value must have 1 to %d domains", DOMAINS_MAX);
}

int acme_domains_check(const char *value, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return check_domains(acme_split(value, ACME_LIST_SEPARATORS, &arena), err);
}

int acme_email_check(const char *value, struct error *err)
{
    const size_t local = strspn(value, ALPHANUMERIC "._+-%'=");
    if (local == 0 || value[local] != '@' || value[local + 1] == '*' || !is_domain(value + local + 1) ||
        strlen(value) > EMAIL_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must be one e-mail address, such as admin@example.net");
    }
    return STATUS_OK;
}

int acme_resolvers_check(const char *value, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    int status = STATUS_OK;
    for (char **item = acme_split(value, ACME_LIST_SEPARATORS, &arena); *item != NULL && status == STATUS_OK; item++) {
        char canonical[ADDRESS_BYTES_MAX];
        status = address_with_port(*item, DNS_PORT, canonical, sizeof canonical, err);
    }
    arena_clear(&arena);
    return status;
}

/* The error never quotes a line, which may be a secret. */
int acme_environment_check(const char *value, struct error *err)
{
    if (strlen(value) > ENVIRONMENT_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must have at most %d bytes", ENVIRONMENT_BYTES_MAX);
    }
    struct arena arena;
    arena_init(&arena);
    bool valid = true;
    for (char **line = acme_environment(value, &arena); *line != NULL; line++) {
        const size_t name = strspn(*line, ALPHANUMERIC "_");
        valid = valid && name > 0 && (*line)[name] == '=';
    }
    arena_clear(&arena);
    return valid ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Each line must have the form NAME=VALUE");
}

bool acme_token_valid(const char *text)
{
    const size_t length = strspn(text, ALPHANUMERIC "-_");
    return length > 0 && length <= TOKEN_BYTES_MAX && text[length] == '\0';
}
