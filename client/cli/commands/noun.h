/* What commands of most nouns have in common: get, show, delete, rename, and whole records changed and written back, guarded by their ETag. One thread.
 * The commands are lines of table.c that name their noun: a verb here serves all of them. */
#ifndef COVEY_CLI_NOUN_H
#define COVEY_CLI_NOUN_H

#include "client/cli/core/cli.h"

struct noun {
    const char *service, *type; /* methods are <service>/Get<type> and so on */
    const char *key;            /* the field of requests that names the object */
    const char *label;          /* in texts for people, with a capital letter */
    const char *asked;          /* what is missing when the user names none */
    const char *keys;           /* its field of keys and values */
    const char *no_key;         /* error when one is asked for that is not there; NULL = an empty line */
    const char *const *writable; /* the fields that `edit` offers, ended by NULL; NULL = all */
    bool named_first;           /* `show` begins with the key */
    bool operation;             /* an update is an operation to wait for */
    bool renames_slowly;        /* a new name is one */
    bool deletes_slowly;
    int (*check)(const json_t *record, struct error *err); /* before it is written back; NULL = nothing to check */
    int (*find)(struct cli *cli, struct covey_client *client, char **name, struct error *err); /* what was typed -> the key; NULL = the same */
};

extern const struct noun noun_certificates, noun_cluster_groups, noun_images, noun_instances, noun_networks, noun_network_acls, noun_network_balancers, noun_network_forwards,
    noun_members, noun_network_peers, noun_pools, noun_profiles, noun_projects, noun_volumes,
    noun_volume_snapshots,
    noun_warnings;

/* `Missing <asked>` when the first word names only a remote. *name is the caller's, NULL on error. */
int noun_resolve(struct cli *cli, const struct noun *noun, struct covey_client **client, char **name, struct error *err);
int noun_resolve_word(struct cli *cli, const struct noun *noun, const char *word, struct covey_client **client, char **name, struct error *err);
/* The object that the first word names: *record and *etag are the caller's, NULL on error; etag may be NULL. */
int noun_get(struct cli *cli, const struct noun *noun, struct covey_client **client, json_t **record, char **etag, struct error *err);
/* The same by name. */
int noun_get_named(struct cli *cli, const struct noun *noun, struct covey_client *client, const char *name, json_t **record, char **etag, struct error *err);
/* Writes it back. Takes record and etag; etag NULL = whatever stands there. */
int noun_put(struct cli *cli, const struct noun *noun, struct covey_client *client, json_t *record, char *etag, struct error *err);
/* Gets the object, changes it, writes it back unless `change` refuses. After a conflict with another client, `change` runs
 * again on a new record (core/conflicts.h). */
typedef int (*record_change)(struct cli *cli, json_t *record, void *ud, struct error *err);
int noun_change(struct cli *cli, const struct noun *noun, struct covey_client *client, const char *name, record_change change, void *ud, struct error *err);
/* The same for the object that the first word names. */
int noun_change_first_of(struct cli *cli, const struct noun *noun, record_change change, void *ud, struct error *err);
/* The same with the noun of the command. */
int noun_change_first(struct cli *cli, record_change change, struct error *err);
/* Runs a generic command on "<remote>:<parent> <name> …". Every request gets the parent's name in `field`. */
int noun_run_below(struct cli *cli, const struct noun *parent, const char *field, command_run run, struct error *err);
/* Creates the command's noun from key=value words for its configuration and from the writable fields that standard input has as YAML.
 * `request` is taken, and holds at least the object's name. */
int noun_create_given(struct cli *cli, struct covey_client *client, json_t *request, char **pairs, int count, struct error *err);
/* Completes a request to create an object with the YAML document on standard input. The request's own values win. */
int noun_add_given(struct cli *cli, const struct noun *noun, json_t *request, struct error *err);
/* The edited form of `record`, or what stands on standard input: an object, the caller's. The ETag is dropped then: what comes by pipe replaces.
 * Keys that the method `get` does not know are refused; NULL: any key may come. */
int record_edit(struct cli *cli, const char *get, const json_t *record, char **etag, json_t **changed, struct error *err);
/* The named fields of a record, as a new object. */
json_t *record_only(const json_t *record, const char *const *fields);

/* volume_info.c: `storage volume info`, where the pool is known. */
int volume_info(struct cli *cli, struct error *err);

#endif
