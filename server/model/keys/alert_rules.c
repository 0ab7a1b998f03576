/* See alert_rules.h. */
#include "alert_rules.h"

#include "key_table.h"
#include "server/model/syntax.h"

#include <stdcountof.h>
#include <string.h>

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
#define ADDRESS_SEPARATORS ", "

enum { NAME_BYTES_MAX = 63, HOST_BYTES_MAX = 255, ADDRESS_BYTES_MAX = 254, SMTP_PORT = 25, SUBMISSION_PORT = 587 };
enum { SMTPS_PORT = 465 };

static const char *const field_names[RECEIVER_FIELDS] = {
    [RECEIVER_TYPE] = "type",         [RECEIVER_URL] = "url",           [RECEIVER_SERVER] = "server",
    [RECEIVER_SECURITY] = "security", [RECEIVER_FROM] = "from",         [RECEIVER_TO] = "to",
    [RECEIVER_USERNAME] = "username", [RECEIVER_PASSWORD] = "password", [RECEIVER_TOKEN] = "token",
    [RECEIVER_CA_CERT] = "ca_cert",   [RECEIVER_SEVERITY] = "severity", [RECEIVER_INTERVAL] = "interval"};

static const struct {
    const char *name, *required, *optional;
} types[] = {
    [RECEIVER_EMAIL] = {"email", "type server from to", "security username password ca_cert severity"},
    [RECEIVER_SLACK] = {"slack", "type url", "username password token ca_cert severity"},
    [RECEIVER_NTFY] = {"ntfy", "type url", "username password token ca_cert severity"},
    [RECEIVER_WEBHOOK] = {"webhook", "type url", "username password token ca_cert severity"},
    [RECEIVER_HEARTBEAT] = {"heartbeat", "type url", "username password token ca_cert interval"},
};
enum { TYPES = countof(types) };

const char *receiver_field_name(enum receiver_field field)
{
    return field_names[field];
}

/* ---- values ---- */

/* Reads HOST[:PORT], with an IPv6 address in brackets. *port is 0 if there is none. */
static bool parse_authority(const char *text, size_t length, int64_t *port)
{
    char copy[HOST_BYTES_MAX + sizeof ":65535"];
    *port = 0;
    if (length == 0 || length >= sizeof copy) {
        return false;
    }
    memcpy(copy, text, length);
    copy[length] = '\0';
    char *colon = strrchr(copy, ':');
    if (colon != NULL && strchr(colon, ']') == NULL) {
        if (strspn(colon + 1, "0123456789") == 0 || parse_i64(colon + 1, 1, UINT16_MAX, port) != 0) {
            return false;
        }
        *colon = '\0';
    }
    if (copy[0] == '[' && copy[strlen(copy) - 1] == ']') {
        copy[strlen(copy) - 1] = '\0';
        return strchr(copy, ':') != NULL && ip_valid(copy + 1);
    }
    return strspn(copy, ALPHANUMERIC) > 0 && strspn(copy, ALPHANUMERIC "-._") == strlen(copy);
}

int alert_url_check(const char *value, struct error *err)
{
    const char *host = str_prefix(value, "http://") || str_prefix(value, "https://") ? strchr(value, '/') + 2 : "";
    const size_t length = strcspn(host, "/?");
    int64_t port = 0;
    if (memchr(host, '@', length) != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must not have a login; set username and password");
    }
    if (!parse_authority(host, length, &port) || strlen(value) > ALERT_VALUE_BYTES_MAX ||
        strspn(value, ALPHANUMERIC "-._~:/?[]@!$&'()*+,;=%") != strlen(value)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Value must be an http:// or https:// URL of at most %d bytes, in which spaces and other "
                         "special characters are percent-encoded",
                         ALERT_VALUE_BYTES_MAX);
    }
    return STATUS_OK;
}

int alert_server_check(const char *value, struct error *err)
{
    int64_t port = 0;
    return parse_authority(value, strlen(value), &port)
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Value must be HOST or HOST:PORT, such as mail.example.net");
}

static bool is_address(const char *text, size_t length)
{
    const size_t local = strspn(text, ALPHANUMERIC "!#$&'*+-./=?^_{|}~%");
    return length <= ADDRESS_BYTES_MAX && local > 0 && text[local] == '@' &&
           strspn(text + local + 1, ALPHANUMERIC) > 0 &&
           local + 1 + strspn(text + local + 1, ALPHANUMERIC "-.") == length;
}

int alert_address_check(const char *value, struct error *err)
{
    return is_address(value, strlen(value))
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT,
                           "Value must be one e-mail address in ASCII and without a name, such as covey@example.net");
}

int alert_addresses_check(const char *value, struct error *err)
{
    const char *at = value;
    do {
        const size_t length = strcspn(at, ADDRESS_SEPARATORS);
        if (!is_address(at, length)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Value must be e-mail addresses in ASCII and without names, separated by commas");
        }
        at += length + strspn(at + length, ADDRESS_SEPARATORS);
    } while (*at != '\0');
    return STATUS_OK;
}

/* ---- receivers ---- */

const struct receiver *receivers_find(const struct receivers *receivers, const char *name)
{
    for (size_t i = receivers->count; i > 0; i--) { /* the keys of a receiver are adjacent */
        if (str_eq(receivers->list[i - 1].name, name)) {
            return &receivers->list[i - 1];
        }
    }
    return NULL;
}

void receivers_add_key(struct receivers *receivers, const char *key, const char *value)
{
    const char *start = str_prefix(key, RECEIVER_PREFIX) ? key + strlen(RECEIVER_PREFIX) : "";
    const char *dot = strrchr(start, '.');
    if (dot == NULL || str_empty(value)) {
        return;
    }
    const char *name = arena_strndup(receivers->arena, start, (size_t)(dot - start));
    const struct receiver *known = receivers_find(receivers, name);
    const size_t index = known != NULL ? (size_t)(known - receivers->list) : receivers->count;
    if (known == NULL) {
        receivers->list = arena_grow(receivers->arena, receivers->list, receivers->count, sizeof *receivers->list);
        receivers->list[receivers->count++] = (struct receiver){.name = name};
    }
    for (size_t field = 0; field < RECEIVER_FIELDS; field++) {
        if (str_eq(dot + 1, field_names[field])) {
            receivers->list[index].values[field] = arena_strdup(receivers->arena, value);
        }
    }
}

static const char *key_of(const struct receiver *receiver, enum receiver_field field, struct arena *arena)
{
    return arena_printf(arena, RECEIVER_PREFIX "%s.%s", receiver->name, field_names[field]);
}

static int check_fields(const struct receiver *receiver, struct arena *arena, struct error *err)
{
    const char *const *values = receiver->values, *type = types[receiver->type].name;
    for (enum receiver_field field = 0; field < RECEIVER_FIELDS; field++) {
        const bool required = words_contain(types[receiver->type].required, field_names[field]);
        const char *key = key_of(receiver, field, arena);
        const struct config_key *row = NULL;
        if (values[field] == NULL && required) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "A receiver of the type %s needs %s", type, key);
        }
        if (values[field] != NULL && !required && !words_contain(types[receiver->type].optional, field_names[field])) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "A receiver of the type %s cannot have %s", type, key);
        }
        if (key_validate(&server_keys, NULL, key, values[field], &row, ERROR_IGNORED) != KEY_VALID) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The value of %s is invalid", key);
        }
    }
    if ((values[RECEIVER_USERNAME] == NULL) != (values[RECEIVER_PASSWORD] == NULL)) {
        const enum receiver_field missing = values[RECEIVER_USERNAME] == NULL ? RECEIVER_USERNAME : RECEIVER_PASSWORD;
        return error_set(err, STATUS_INVALID_ARGUMENT, "A login also needs %s", key_of(receiver, missing, arena));
    }
    if (values[RECEIVER_PASSWORD] != NULL && values[RECEIVER_TOKEN] != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A receiver with a login cannot have %s",
                         key_of(receiver, RECEIVER_TOKEN, arena));
    }
    if (values[RECEIVER_PASSWORD] != NULL && str_eq(values[RECEIVER_SECURITY], "none")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "With a login, %s must be starttls or tls",
                         key_of(receiver, RECEIVER_SECURITY, arena));
    }
    return STATUS_OK;
}

static void add_address(struct receiver *receiver, const char *address, struct arena *arena)
{
    for (size_t i = 0; i < receiver->address_count && i <= ALERT_DESTINATIONS_MAX; i++) {
        if (str_eq(receiver->addresses[i], address)) {
            return;
        }
    }
    receiver->addresses = arena_grow(arena, receiver->addresses, receiver->address_count, sizeof address);
    receiver->addresses[receiver->address_count++] = address;
}

static void complete_email(struct receiver *receiver, struct arena *arena)
{
    const char *server = receiver->values[RECEIVER_SERVER], *security = receiver->values[RECEIVER_SECURITY];
    int64_t port = 0;
    parse_authority(server, strlen(server), &port);
    const bool is_tls = security != NULL ? str_eq(security, "tls") : port == SMTPS_PORT;
    receiver->needs_starttls = !is_tls && !str_eq(security, "none");
    receiver->url = arena_printf(arena, "%s://%s", is_tls ? "smtps" : "smtp", server);
    if (port == 0 && !is_tls) {
        receiver->url =
            arena_printf(arena, "%s:%d", receiver->url, receiver->needs_starttls ? SUBMISSION_PORT : SMTP_PORT);
    }
    char *rest = arena_strdup(arena, receiver->values[RECEIVER_TO]);
    for (const char *address; (address = strsep(&rest, ADDRESS_SEPARATORS)) != NULL;) {
        if (*address != '\0') {
            add_address(receiver, address, arena);
        }
    }
}

static int complete_receiver(struct receiver *receiver, struct arena *arena, struct error *err)
{
    const char *name = receiver->name, *const *values = receiver->values;
    size_t type = 0;
    if (strspn(name, ALPHANUMERIC) == 0 || strspn(name, ALPHANUMERIC "-_") != strlen(name) ||
        strlen(name) > NAME_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "A receiver's name must have at most %d letters, digits, hyphens and underscores, and begin "
                         "with a letter or digit",
                         NAME_BYTES_MAX);
    }
    while (type < TYPES && !str_eq(types[type].name, values[RECEIVER_TYPE])) {
        type++;
    }
    if (type == TYPES) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A receiver needs %s: email, slack, ntfy, webhook or heartbeat",
                         key_of(receiver, RECEIVER_TYPE, arena));
    }
    receiver->type = (enum receiver_type)type;
    if (check_fields(receiver, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    receiver->severity = str_eq(values[RECEIVER_SEVERITY], "high")       ? WARNING_HIGH
                         : str_eq(values[RECEIVER_SEVERITY], "moderate") ? WARNING_MODERATE
                                                                         : WARNING_LOW;
    receiver->interval_s = key_integer(&server_keys, RECEIVER_PREFIX "*.interval", values[RECEIVER_INTERVAL]);
    if (receiver->type == RECEIVER_EMAIL) {
        complete_email(receiver, arena);
    } else {
        receiver->url = values[RECEIVER_URL];
        add_address(receiver, "", arena);
    }
    return STATUS_OK;
}

int receivers_complete(struct receivers *receivers, struct error *err)
{
    int status = STATUS_OK;
    size_t destinations = 0;
    for (size_t i = 0; i < receivers->count; i++) {
        struct receiver *receiver = &receivers->list[i];
        struct error problem = ERROR_INIT;
        if (complete_receiver(receiver, receivers->arena, &problem) == STATUS_OK) {
            destinations += receiver->address_count;
            if (destinations <= ALERT_DESTINATIONS_MAX) {
                continue;
            }
            error_set(&problem, STATUS_INVALID_ARGUMENT, "Alerts can go to at most %d URLs and e-mail addresses",
                      ALERT_DESTINATIONS_MAX);
        }
        receiver->problem = arena_strdup(receivers->arena, problem.text);
        receiver->address_count = 0;
        if (status == STATUS_OK) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "%s", problem.text);
        }
    }
    return status;
}

const char *receiver_destination(const struct receiver *receiver, struct arena *arena)
{
    if (receiver->problem != NULL) {
        return "";
    }
    if (receiver->type == RECEIVER_EMAIL) {
        return receiver->values[RECEIVER_TO];
    }
    const char *host = strchr(receiver->url, '/') + 2;
    return arena_strndup(arena, receiver->url, (size_t)(host - receiver->url) + strcspn(host, "/?"));
}
