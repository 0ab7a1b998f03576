/* See claims.h. */
#include "claims.h"

#include "jwt.h"

#include <stdio.h>
#include <string.h>

enum { NAME_BYTES_MAX = 255 }; /* OpenID Connect's limit for a subject, also used for labels */

const json_t *claims_find(const json_t *claims, const char *name)
{
    const json_t *claim = json_object_get(claims, name);
    for (const char *dot = strchr(name, '.'); claim == NULL && dot != NULL; dot = strchr(name, '.')) {
        char member[NAME_BYTES_MAX + 1];
        snprintf(member, sizeof member, "%.*s", (int)(dot - name), name);
        claims = json_object_get(claims, member);
        name = dot + 1;
        claim = json_object_get(claims, name);
    }
    return claim;
}

/* Returns the claim if it is fit to be shown as a name, or else NULL. */
static const char *name_claim(const json_t *claims, const char *name)
{
    const char *value = json_string_value(claims_find(claims, name));
    return !str_empty(value) && strlen(value) <= NAME_BYTES_MAX && str_plain(value) ? value : NULL;
}

/* Administrators grant permissions by label, so an address that the provider has not verified is not used. */
static const char *label_of(const json_t *claims, const char *name, const char *subject)
{
    const json_t *verified = json_object_get(claims, "email_verified");
    const bool unverified = json_is_false(verified) || str_eq(json_string_value(verified), "false");
    const char *label = str_eq(name, "email") && unverified ? NULL : name_claim(claims, name);
    return label != NULL ? label : subject;
}

/* The claim is one name, a list of names, or an object whose keys are the names. */
static char **groups_of(const json_t *claim, struct arena *arena)
{
    char **groups = arena_alloc(arena, (json_array_size(claim) + json_object_size(claim) + 2) * sizeof *groups);
    size_t count = 0;
    if (!str_empty(json_string_value(claim))) {
        groups[count++] = (char *)json_string_value(claim);
    }
    for (size_t i = 0; i < json_array_size(claim); i++) {
        const char *name = json_string_value(json_array_get(claim, i));
        if (!str_empty(name)) {
            groups[count++] = (char *)name;
        }
    }
    for (void *it = json_object_iter((json_t *)claim); it != NULL; it = json_object_iter_next((json_t *)claim, it)) {
        if (!str_empty(json_object_iter_key(it))) {
            groups[count++] = (char *)json_object_iter_key(it);
        }
    }
    return groups;
}

const struct account *claims_account(const json_t *claims, const struct claim_names *names, const char *issuer,
                                     int64_t expires_at, struct arena *arena, struct error *err)
{
    const char *subject = name_claim(claims, "sub");
    if (subject == NULL) {
        jwt_refuse(err, "it has no valid sub claim");
        return NULL;
    }
    const struct account fields = {
        .issuer = issuer,
        .subject = subject,
        .label = label_of(claims, names->label, subject),
        .groups = groups_of(str_empty(names->groups) ? NULL : claims_find(claims, names->groups), arena),
        .expires_at = expires_at};
    struct error why = ERROR_INIT;
    const struct account *account = account_create(&fields, arena, &why);
    if (account == NULL) {
        jwt_refuse(err, "%s", why.text);
    }
    return account;
}
