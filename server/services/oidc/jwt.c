/* See jwt.h. Keys come only from the key set: the header's `jwk`, `jku` and `x5u` are ignored. */
#include "jwt.h"

#include "server/model/keys/key_table.h"

#include "proto/core/json_text.h"
#include <cjose/cjose.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* No HS*, whose key would be the public key, and no "none". */
static const char algorithms[] = "RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 ES512";
static const double TIME_MAX = 253402300799; /* the end of the year 9999 */

struct key {
    cjose_jwk_t *jwk;
    char *id, *algorithm; /* "" if the provider states none */
    bool is_rsa;
};

struct jwt_keys {
    size_t count;
    struct key items[JWT_KEYS_MAX];
};

int jwt_refuse(struct error *err, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    error_vset(err, STATUS_UNAUTHENTICATED, format, args);
    va_end(args);
    err->cause = CAUSE_TOKEN;
    return error_prefix(err, "Invalid OIDC token");
}

/* ---- keys ---- */

static bool import_key(const json_t *source, struct key *out)
{
    const char *type = json_text(source, "kty"), *use = json_text(source, "use"), *algorithm = json_text(source, "alg");
    const bool is_rsa = str_eq(type, "RSA");
    if ((!is_rsa && !str_eq(type, "EC")) || (*use != '\0' && !str_eq(use, "sig")) ||
        (*algorithm != '\0' && !words_contain(algorithms, algorithm))) {
        return false;
    }
    cjose_err why;
    cjose_jwk_t *jwk = cjose_jwk_import_json((json_t *)source, &why);
    if (jwk == NULL || (is_rsa && cjose_jwk_get_keysize(jwk, &why) < JWT_RSA_BITS_MIN)) {
        cjose_jwk_release(jwk);
        return false;
    }
    *out = (struct key){jwk, xstrdup(json_text(source, "kid")), xstrdup(algorithm), is_rsa};
    return true;
}

struct jwt_keys *jwt_keys_import(const json_t *set, struct error *err)
{
    const json_t *list = json_object_get(set, "keys");
    if (json_array_size(list) > JWT_KEYS_MAX) {
        error_set(err, STATUS_FAILED_PRECONDITION, "the provider has more than %d keys", JWT_KEYS_MAX);
        return NULL;
    }
    struct jwt_keys *keys = xcalloc(1, sizeof *keys);
    for (size_t i = 0; i < json_array_size(list); i++) {
        keys->count += import_key(json_array_get(list, i), &keys->items[keys->count]);
    }
    if (keys->count == 0) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "the provider has no EC signing key and no RSA signing key of at least %d bits", JWT_RSA_BITS_MIN);
        free(keys);
        return NULL;
    }
    return keys;
}

void jwt_keys_free(struct jwt_keys *keys)
{
    for (size_t i = 0; keys != NULL && i < keys->count; i++) {
        cjose_jwk_release(keys->items[i].jwk);
        free(keys->items[i].id);
        free(keys->items[i].algorithm);
    }
    free(keys);
}

/* ---- tokens ---- */

static json_t *decode_object(const char *start, const char *end)
{
    cjose_err why;
    uint8_t *text = NULL;
    size_t length = 0;
    if (!cjose_base64url_decode(start, (size_t)(end - start), &text, &length, &why)) {
        return NULL;
    }
    json_t *object = json_loadb((const char *)text, length, JSON_REJECT_DUPLICATES, NULL);
    cjose_get_dealloc()(text);
    if (!json_is_object(object)) {
        json_decref(object);
        return NULL;
    }
    return object;
}

int jwt_decode(const char *text, struct jwt *out, struct error *err)
{
    *out = (struct jwt){.text = text};
    const char *first = strchr(text, '.'), *second = first != NULL ? strchr(first + 1, '.') : NULL;
    if (second != NULL && strchr(second + 1, '.') == NULL) {
        out->header = decode_object(text, first);
        out->claims = decode_object(first + 1, second);
    }
    if (second == NULL || out->header == NULL || out->claims == NULL) {
        return jwt_refuse(err, "it is not a signed JWT; opaque tokens require oidc.tokens=userinfo");
    }
    const char *algorithm = json_text(out->header, "alg");
    if (str_eq(algorithm, "none") || second[1] == '\0') {
        return jwt_refuse(err, "it is unsigned");
    }
    if (!words_contain(algorithms, algorithm)) {
        return jwt_refuse(err, "its algorithm is not one of %s", algorithms);
    }
    if (json_object_get(out->header, "crit") != NULL) {
        return jwt_refuse(err, "its header requires an unknown extension");
    }
    return STATUS_OK;
}

void jwt_clear(struct jwt *jwt)
{
    json_decref(jwt->header);
    json_decref(jwt->claims);
    *jwt = (struct jwt){0};
}

/* Whether a claim, which is a string or a list, has the value. */
static bool claim_has(const json_t *claims, const char *name, const char *value)
{
    const json_t *claim = json_object_get(claims, name);
    bool found = str_eq(json_string_value(claim), value);
    for (size_t i = 0; i < json_array_size(claim); i++) {
        found = found || str_eq(json_string_value(json_array_get(claim, i)), value);
    }
    return found && !str_empty(value);
}

static bool has_audience(const json_t *claims, const struct jwt_expectation *expected)
{
    if (!str_empty(expected->audience)) {
        return claim_has(claims, "aud", expected->audience);
    }
    bool found = false;
    for (size_t i = 0; i < countof(expected->clients); i++) {
        const char *client = expected->clients[i];
        found = found || claim_has(claims, "aud", client) || claim_has(claims, "azp", client) ||
                claim_has(claims, "client_id", client);
    }
    return found;
}

static bool is_time(const json_t *claim)
{
    return json_is_number(claim) && json_number_value(claim) >= 0 && json_number_value(claim) <= TIME_MAX;
}

int jwt_check_claims(const struct jwt *jwt, const struct jwt_expectation *expected, int64_t *expires_at,
                     struct error *err)
{
    const json_t *end = json_object_get(jwt->claims, "exp"), *start = json_object_get(jwt->claims, "nbf");
    if (!str_eq(json_text(jwt->claims, "iss"), expected->issuer)) {
        return jwt_refuse(err, "its issuer is not %s", expected->issuer);
    }
    if (!is_time(end) || (start != NULL && !is_time(start))) {
        return jwt_refuse(err, "it has no valid %s claim", is_time(end) ? "nbf" : "exp");
    }
    *expires_at = (int64_t)json_number_value(end) + JWT_TOLERANCE_S;
    if (expected->now >= *expires_at) {
        return jwt_refuse(err, "it has expired");
    }
    if (start != NULL && expected->now + JWT_TOLERANCE_S < (int64_t)json_number_value(start)) {
        return jwt_refuse(err, "it is not valid yet; check the clocks");
    }
    if (!has_audience(jwt->claims, expected)) {
        return jwt_refuse(err, "it is for another application; its audience is not %s",
                          str_empty(expected->audience) ? expected->clients[0] : expected->audience);
    }
    return STATUS_OK;
}

/* cjose keeps state from a verification in the token, so each key gets its own copy. */
static bool is_signed_by(const struct jwt *jwt, const struct key *key)
{
    const char *algorithm = json_text(jwt->header, "alg");
    if (key->is_rsa == str_prefix(algorithm, "ES") || (*key->algorithm != '\0' && !str_eq(key->algorithm, algorithm))) {
        return false;
    }
    cjose_err why;
    cjose_jws_t *jws = cjose_jws_import(jwt->text, strlen(jwt->text), &why);
    const bool valid = jws != NULL && cjose_jws_verify(jws, key->jwk, &why);
    cjose_jws_release(jws);
    return valid;
}

int jwt_verify(const struct jwt *jwt, const struct jwt_keys *keys, struct error *err)
{
    const char *id = json_text(jwt->header, "kid");
    bool named = false;
    for (size_t i = 0; i < keys->count; i++) {
        const struct key *key = &keys->items[i];
        const bool has_id = *id != '\0' && str_eq(key->id, id);
        if ((has_id || *id == '\0' || *key->id == '\0') && is_signed_by(jwt, key)) {
            return STATUS_OK;
        }
        named = named || has_id;
    }
    return named ? jwt_refuse(err, "its signature is wrong")
                 : error_set(err, STATUS_NOT_FOUND, "it is not signed by a current key of the provider");
}
