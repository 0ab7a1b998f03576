/* covey.v1.Server and covey.internal.v1.Control: what a server is and how it is configured. */
#ifndef COVEY_SERVER_CONFIG_SERVER_H
#define COVEY_SERVER_CONFIG_SERVER_H

#include "covey/v1/server.rpc.h"
#include "server/core/base/daemon.h"
#include "server/model/keys/key_table.h"
#include <jansson.h>

/* Addresses where clients reach this member, as a new JSON array of "host:port"; wildcards expanded; empty when not listening. */
json_t *server_addresses(void);
/* The promises of this version: names of spec/api.md 3.2. */
const char *const *api_extensions(size_t *count);

/* ---- between the files of this folder ---- */

json_t *server__kernel_features(void); /* name to bool, a new object */
Covey__V1__Environment *server__environment(struct arena *arena, const char *project);
/* The configuration as GET /1.0 shows it: global keys from `global` (name to value, hidden ones already "true") and local ones, without defaults. New reference. */
json_t *server__visible_config(const json_t *global, const json_t *local);
/* Clients of Incus take no value but texts: a hidden key, which shows as the boolean `true` otherwise, is the text "true" for them.
 * `client`: what it calls itself (User-Agent). */
bool server__reads_texts_only(const char *client);
void server__texts_only(json_t *visible);
/* Makes the text "true" keep a hidden key that is set in `now`. Any client may send that back: Incus's Go library turns the boolean into text. */
void server__keep_shown(Google__Protobuf__Struct *config, const json_t *now);
/* ETag over visible configuration, in arena. */
char *server__config_etag(struct arena *arena, const json_t *visible);
Google__Protobuf__Struct *server__struct(const json_t *object, struct arena *arena);
/* This member's local keys as stored, as a new object. */
json_t *server__local_config(void);

/* One at a time changes local keys, or brings the host to what they say. FAILED_PRECONDITION while that moves images or backups, which may take hours. */
int server__update_begin(struct error *err);
void server__update_end(void);

/* Custom volumes that hold this member's images and backups, as POOL/VOLUME; "" = none (own_volumes.c). */
struct own_volumes {
    const char *images, *backups;
};
/* The files are on `after` when this returns, or still on `before`; to be followed by server__own_placed() when the keys say the same. */
int server__place_own(const struct own_volumes *before, const struct own_volumes *after, struct error *err);
void server__own_placed(void);
void server__own_volumes_ready(struct daemon *daemon);

/* A change as the request asks for it (change.c, pure). */
struct config_change {
    json_t *global, *local; /* key to text, "" = unset */
    json_t *keep;           /* array of hidden keys that stay */
    json_t *written;        /* address key to text as the request has it: refusals quote that, and written_addresses.h keeps it */
    bool replace;           /* keys that are not named are unset */
};
/* Reads and checks a request's `config`; all errors in one text. Free by config_change_clear, also after an error. Values that stand in `now` (as
 * server__visible_config() makes it, or NULL) are taken as they are: a full update brings all keys, and an older version may have stored what is refused now. */
int config_change_read(const Google__Protobuf__Struct *config, const json_t *now, bool replace, struct config_change *out, struct error *err);
bool config_change_keeps(const struct config_change *change, const char *key); /* its mask was sent back */
void config_change_clear(struct config_change *change);
/* Whether an update that names a key sets it. A full update (`replace`) also names the keys that it leaves alone. */
bool server__sets_again(const char *stored, const char *value, bool replace);

/* ---- watch.c ---- */
void server__watch_bind(void);
void server__watch_ready(void);
enum { WATCHERS_MAX = 8 };
/* The watchers whose keys an update changes. Begins as zeros. */
struct watched_update {
    bool concerns[WATCHERS_MAX];
};
/* Runs the `check` hooks for an update. Whatever the result, server__notify_watchers() must follow. */
int server__check_watched(const struct config_change *change, struct watched_update *update, struct error *err);
void server__notify_watchers(const struct watched_update *ended);

/* ---- inactive.c ---- */
void server__inactive_bind(void);
/* The stored value of a key, or NULL. *active is false if an earlier version stored it without effect. */
const char *server__stored_value(const struct config_key *key, bool *active, struct arena *arena);
/* Record that a key was set or unset. They do nothing for a key that never was ignored. */
int server__mark_global(struct sql *sql, const char *key, bool active, struct error *err);
int server__mark_local(const char *key, bool active, struct error *err);
bool server__is_marker(const char *name); /* a row that server__mark_global() wrote */
/* Request an update of the warning about global keys, or about this member's. Never block. */
void server__review_inactive(void);
void server__review_local_inactive(void);

Api_Server_GetConfigurationMetadata server__get_key_metadata; /* metadata.c */

void control__bind(void);

#endif
