/* See request_key.h. */
#include "request_key.h"

#include "daemon.h"
#include "features.h"
#include "proto/core/cleanup.h"
#include "storage/write_keys.h"

#include <stdio.h>
#include <string.h>

/* Follows a shared key that this version has written for older leaders. Newer leaders ignore such a key. */
#define COPY_MARK "/copy"

enum { SEED_BYTES = 160 };

/* A former leader before 0.5 marks only its scheduled requests, with their address. */
static bool is_own_request(const struct rpc_call *call)
{
    const struct caller *caller = rpc_caller(call);
    return caller->class == CALLER_LOCAL_ADMIN &&
           (str_eq(caller->address, SCHEDULER_ADDRESS) || rpc_metadata(call, OWN_REQUEST_KEY) != NULL);
}

/* Members forward a user name only if it is a legal header. */
static const char *forwarded_name(const char *name)
{
    for (const char *at = name; *at != '\0'; at++) {
        if (*at < ' ' || *at > '~') {
            return "";
        }
    }
    return name;
}

/* The trust in a remote caller has no part in the result, because a first attempt may have made it trusted. */
static void digest_with_caller(const struct rpc_call *call, const char *text, char out[REQUEST_DIGEST_BYTES])
{
    const struct caller *caller = rpc_caller(call);
    char seed[SEED_BYTES];
    char hash[65];
    int length = 0;
    if (is_own_request(call)) {
        length = snprintf(seed, sizeof seed, "%s own", text);
    } else {
        length = snprintf(seed, sizeof seed, "%s %s %s", text, caller->class == CALLER_LOCAL_ADMIN ? "local" : "remote",
                          forwarded_name(caller->username));
    }
    covey_assert(length > 0 && (size_t)length < sizeof seed);
    sha256_hex(seed, (size_t)length, hash);
    snprintf(out, REQUEST_DIGEST_BYTES, "%.*s", REQUEST_DIGEST_BYTES - 1, hash);
}

void request_caller_id(const struct rpc_call *call, char out[REQUEST_DIGEST_BYTES])
{
    digest_with_caller(call, "", out);
}

void request_scoped_id(const struct rpc_call *call, char out[REQUEST_DIGEST_BYTES])
{
    digest_with_caller(call, rpc_request_id(call), out);
}

/* The common level never falls, so an outdated view only causes keys that nobody needs. */
bool request_keys_are_shared(void)
{
    return !feature_is_usable(FEATURE_CALLER_KEYS);
}

static void format_key(char out[REQUEST_KEY_BYTES], const char *id, const char *step, const char *mark)
{
    const int length = snprintf(out, REQUEST_KEY_BYTES, "%s/%s%s", id, step, mark);
    covey_assert(length > 0 && length < REQUEST_KEY_BYTES);
}

void request_write_init(struct request_write *write, const struct rpc_call *call, const char *step, db_write_fn fn,
                        void *ud)
{
    char id[REQUEST_DIGEST_BYTES];
    *write = (struct request_write){
        .request_id = rpc_request_id(call), .step = step, .shares_key = request_keys_are_shared(), .fn = fn, .ud = ud};
    request_scoped_id(call, id);
    format_key(write->key, id, step, "");
}

static int has_key(const char *key, bool *found, struct error *err)
{
    AUTO(buf_free) struct buf unused = {0};
    return db_key_find(key, &unused, found, err);
}

int request_find_shared(const char *request_id, const char *step, struct buf *result, bool *found, struct error *err)
{
    char key[REQUEST_KEY_BYTES];
    char mark[REQUEST_KEY_BYTES];
    bool is_copy = false;
    *found = false;
    if (!db_writes()) { /* a rehearsal remembers no requests */
        return STATUS_OK;
    }
    format_key(key, request_id, step, "");
    const int status = has_key(key, found, err);
    if (status != STATUS_OK || !*found) {
        return status;
    }
    format_key(mark, request_id, step, COPY_MARK);
    if (has_key(mark, &is_copy, err) != STATUS_OK) {
        return (int)err->code;
    }
    *found = false;
    return is_copy ? STATUS_OK : db_key_find(key, result, found, err);
}

/* A shared key that exists stays with the caller who came first. */
static int add_shared_key(const struct request_write *write, struct error *err)
{
    char key[REQUEST_KEY_BYTES];
    bool exists = false;
    format_key(key, write->request_id, write->step, "");
    const int status = has_key(key, &exists, err);
    if (status != STATUS_OK || exists) {
        return status;
    }
    db_key_add(key);
    format_key(key, write->request_id, write->step, COPY_MARK);
    db_key_add(key);
    return STATUS_OK;
}

int request_write_run(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct request_write *write = ud;
    bool found = false;
    if (!str_eq(write->step, OPERATION_STEP) &&
        request_find_shared(write->request_id, write->step, result, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (found) {
        db_mark_replayed();
        return STATUS_OK;
    }
    if (write->shares_key && db_writes() && add_shared_key(write, err) != STATUS_OK) {
        return (int)err->code;
    }
    return write->fn(sql, write->ud, result, err);
}
