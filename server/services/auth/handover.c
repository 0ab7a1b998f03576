/* See handover.h. */
#include "handover.h"

#include "server/core/base/identity.h"
#include "server/core/base/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { SECRET_BYTES_MAX = 4096 }; /* enough for the signature of any usual RSA key */

static const char *statement(const char *digest, uint64_t member, struct arena *arena)
{
    return arena_printf(arena, "covey login handover\n%s\n%" PRIu64, digest, member);
}

int handover_sign(const char *login, const char *digest, uint64_t member, char **secret, struct arena *arena,
                  struct error *err)
{
    struct identity cluster;
    uint8_t *signature = NULL;
    size_t length = 0;
    if (identity_copy(&cluster) != STATUS_OK) {
        return error_set(err, STATUS_INTERNAL, "The cluster's key is unavailable");
    }
    const int status = key_sign(cluster.key_pem, statement(digest, member, arena), &signature, &length, err);
    identity_free(&cluster);
    if (status != STATUS_OK) {
        return status;
    }
    char *encoded = base64_encode(signature, length);
    *secret = arena_printf(arena, "%s.%" PRIu64 ".%s", login, member, encoded);
    free(encoded);
    free(signature);
    return STATUS_OK;
}

bool handover_parse(const char *secret, struct handover *out, struct arena *arena)
{
    if (strnlen(secret, SECRET_BYTES_MAX) == SECRET_BYTES_MAX) {
        return false;
    }
    char *rest = arena_strdup(arena, secret), *end = NULL;
    out->login = strsep(&rest, ".");
    const char *member = strsep(&rest, ".");
    out->signature = rest;
    if (rest == NULL) {
        return false;
    }
    out->member = strtoull(member, &end, 10);
    return end != member && *end == '\0';
}

bool handover_is_authentic(const struct handover *handover, const char *digest, struct arena *arena)
{
    char fingerprint[FINGERPRINT_SIZE];
    size_t length = 0;
    uint8_t *signature = base64_decode(handover->signature, &length);
    char *certificate = identity_presented(fingerprint);
    const bool authentic =
        signature != NULL && cert_verify(certificate, statement(digest, handover->member, arena), signature, length);
    free(certificate);
    free(signature);
    return authentic;
}

int handover_check_member(const struct handover *handover, struct error *err)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, handover->member);
    const int status = member != NULL && member->online
                           ? error_set(err, STATUS_FAILED_PRECONDITION,
                                       "The login can move only when the cluster considers %s offline", member->name)
                           : STATUS_OK;
    view_unref(view);
    return status;
}
