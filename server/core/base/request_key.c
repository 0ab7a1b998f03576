/* See request_key.h. */
#include "request_key.h"

#include "daemon.h"

#include <stdio.h>
#include <string.h>

enum { SEED_BYTES = 160 };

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

void request_key_format(const struct rpc_call *call, const char *step, char out[REQUEST_KEY_BYTES])
{
    char id[REQUEST_DIGEST_BYTES];
    request_scoped_id(call, id);
    const int length = snprintf(out, REQUEST_KEY_BYTES, "%s/%s", id, step);
    covey_assert(length > 0 && length < REQUEST_KEY_BYTES);
}
