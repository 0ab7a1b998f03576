/* The receivers of alerts, which are the server's keys alerts.receiver.NAME.FIELD. Pure. */
#ifndef COVEY_SERVER_MODEL_ALERT_RULES_H
#define COVEY_SERVER_MODEL_ALERT_RULES_H

#include "server/model/conditions.h"

#define RECEIVER_PREFIX "alerts.receiver."

enum {
    ALERT_DESTINATIONS_MAX = 64, /* of all receivers; each e-mail address counts */
    ALERT_VALUE_BYTES_MAX = 4096,
};

enum receiver_type { RECEIVER_EMAIL, RECEIVER_SLACK, RECEIVER_NTFY, RECEIVER_WEBHOOK, RECEIVER_HEARTBEAT };

enum receiver_field {
    RECEIVER_TYPE,
    RECEIVER_URL,
    RECEIVER_SERVER,
    RECEIVER_SECURITY,
    RECEIVER_FROM,
    RECEIVER_TO,
    RECEIVER_USERNAME,
    RECEIVER_PASSWORD,
    RECEIVER_TOKEN,
    RECEIVER_CA_CERT,
    RECEIVER_SEVERITY,
    RECEIVER_INTERVAL,
    RECEIVER_FIELDS
};
const char *receiver_field_name(enum receiver_field field);

struct receiver {
    const char *name;
    const char *values[RECEIVER_FIELDS]; /* NULL if unset */
    /* receivers_complete() sets the rest. */
    const char *problem; /* why the values describe no receiver, or NULL */
    enum receiver_type type;
    enum warning_severity severity;
    int64_t interval_s;
    const char *url; /* for e-mail, that of the SMTP server */
    bool needs_starttls;
    const char **addresses; /* other types than e-mail have one, which is "" */
    size_t address_count;
};

/* Set `arena`, and leave the rest zero. */
struct receivers {
    struct arena *arena;
    struct receiver *list; /* in the order of their first keys */
    size_t count;
};

/* Copies one of the server's keys, if it belongs to a receiver. */
void receivers_add_key(struct receivers *receivers, const char *key, const char *value);
/* Call this after the last key. Returns the first problem; the other receivers can be used in spite of it. */
int receivers_complete(struct receivers *receivers, struct error *err);
/* NULL if there is none. */
const struct receiver *receivers_find(const struct receivers *receivers, const char *name);
/* The e-mail addresses, or the URL without the path and the query, which are often the secret. */
const char *receiver_destination(const struct receiver *receiver, struct arena *arena);

/* Validators for the key table. Their errors do not quote the value. */
int alert_url_check(const char *value, struct error *err);
int alert_server_check(const char *value, struct error *err);
int alert_address_check(const char *value, struct error *err);
int alert_addresses_check(const char *value, struct error *err);

#endif
