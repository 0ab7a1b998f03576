/* Names of images in OCI registries, and the values of the keys that configure applications. Pure; any thread. */
#ifndef COVEY_SERVER_MODEL_OCI_RULES_H
#define COVEY_SERVER_MODEL_OCI_RULES_H

#include "proto/core/core.h"

#include <jansson.h>

#define OCI_PROTOCOL "oci"
#define OCI_INSTANCE_KEY "volatile.container.oci"
/* An application gets this address if a proxy device connects to it. Through 127.0.0.1, remote clients would pass for
 * local ones, which images such as PostgreSQL's trust without a password. */
#define OCI_PUBLISHED_ADDRESS "169.254.80.1"

/* An application's volume has this file beside its root directory, in the format of the OCI runtime specification. */
#define OCI_CONFIG_FILE "config.json"
#define OCI_STOP_SIGNAL_ANNOTATION "org.opencontainers.image.stopSignal"
/* What that format cannot express, as JSON: "user", "cmd_count" (how many of the arguments are the image's Cmd),
 * "volumes" (path -> summary of the image's files there) and "healthcheck". Files from Incus lack it. */
#define OCI_OWN_ANNOTATION "covey.image"

enum {
    OCI_CONFIG_BYTES_MAX = 1 << 20,
    OCI_NAME_BYTES_MAX = 255,
    OCI_TAG_BYTES_MAX = 128,
    OCI_DIGEST_BYTES = 71, /* "sha256:" and 64 digits */
};

struct oci_reference {
    char repository[OCI_NAME_BYTES_MAX + 1];
    char tag[OCI_TAG_BYTES_MAX + 1];   /* "latest" if the text has neither a tag nor a digest */
    char digest[OCI_DIGEST_BYTES + 1]; /* may be empty; takes precedence over the tag */
};
/* Parses NAME[:TAG][@sha256:HEX]. */
int oci_reference_parse(const char *text, struct oci_reference *out, struct error *err);
bool oci_digest_valid(const char *text);

struct oci_registry {
    char *url;         /* without credentials and a trailing slash */
    char *host;        /* with the port, if the URL has one */
    char *prefix;      /* of its repositories; may be empty */
    char *credentials; /* USER:PASSWORD, decoded; may be empty */
};
/* Parses https://[USER:PASSWORD@]HOST[:PORT][/PREFIX]. An error quotes nothing of the URL. */
int oci_registry_parse(const char *url, struct arena *arena, struct oci_registry *out, struct error *err);
/* Returns the URL without its user and password. */
char *url_without_credentials(const char *url, struct arena *arena);

/* Splits a command line by the quoting rules of a POSIX shell, without expansions. The caller releases the array. */
int command_split(const char *text, json_t **out, struct error *err);
/* Joins the words from index `first` on, so that command_split() returns them. The caller frees the text. */
char *command_join(const json_t *words, size_t first);

/* Parses a duration such as "30s", "1m30s" or "500ms". Returns false if it is invalid or longer than a day. */
bool duration_parse(const char *text, int64_t *ms);
/* Returns the number of a signal such as "SIGQUIT", "QUIT", "3" or "SIGRTMIN+3", or 0. */
int signal_parse(const char *text);

/* For the tables of keys. */
int oci_check_command(const char *value, struct error *err);
int oci_check_variables(const char *value, struct error *err);
int oci_check_directory(const char *value, struct error *err);
int oci_check_duration(const char *value, struct error *err);
int oci_check_interval(const char *value, struct error *err);
int oci_check_nameservers(const char *value, struct error *err);
int oci_check_domains(const char *value, struct error *err);
int oci_check_hosts(const char *value, struct error *err);

#endif
