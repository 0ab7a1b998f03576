/* Reads the `acme.*` keys, and checks the rules that span several of them. See acme.h. */
#include "acme.h"

#include "proto/core/cleanup.h"
#include "server/core/base/identity.h"
#include "server/model/keys/acme_rules.h"
#include "server/model/keys/key_table.h"
#include "server/services/config/watch.h"
#include <ctype.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>

static const char *text_of(const struct settings *values, const char *key)
{
    const char *value = settings_get(values, key);
    return value != NULL ? value : "";
}

static bool flag_of(const struct settings *values, const char *key)
{
    return key_bool(&server_keys, key, settings_get(values, key));
}

static void parse_settings(const struct settings *values, struct acme_settings *out, struct arena *arena)
{
    char *domains = arena_strdup(arena, text_of(values, "acme.domain")), *digest = arena_alloc(arena, FINGERPRINT_SIZE);
    struct buf all = {0};
    for (char *letter = domains; *letter != '\0'; letter++) {
        *letter = (char)tolower((unsigned char)*letter);
    }
    for (size_t i = 0; i < values->count; i++) {
        buf_printf(&all, "%s=%s\n", values->items[i].key, values->items[i].value);
    }
    sha256_hex(all.data, all.len, digest);
    buf_free(&all);
    *out = (struct acme_settings){.domains = acme_split(domains, ACME_LIST_SEPARATORS, arena),
                                  .email = text_of(values, "acme.email"),
                                  .ca_url = text_of(values, "acme.ca_url"),
                                  .ca_cert = text_of(values, "acme.ca_cert"),
                                  .http_address = text_of(values, "acme.http.port"),
                                  .provider = text_of(values, "acme.provider"),
                                  .environment = text_of(values, "acme.provider.environment"),
                                  .resolvers = text_of(values, "acme.provider.resolvers"),
                                  .eab_kid = text_of(values, "acme.eab.kid"),
                                  .eab_hmac = text_of(values, "acme.eab.hmac"),
                                  .agrees = flag_of(values, "acme.agree_tos"),
                                  .uses_dns = str_eq(text_of(values, "acme.challenge"), "DNS-01"),
                                  .checks_propagation = flag_of(values, "acme.provider.check_propagation"),
                                  .digest = digest};
    out->owner = arena_printf(arena, "%s %s", out->ca_url, out->email);
    out->subject = out->ca_url;
    for (char **domain = out->domains; *domain != NULL; domain++) {
        out->subject = arena_printf(arena, "%s %s", out->subject, *domain);
    }
}

void acme__settings(struct acme_settings *out, struct arena *arena)
{
    struct settings values = {0};
    for (size_t i = 0; i < server_keys.count; i++) {
        const char *key = server_keys.keys[i].name;
        if (str_prefix(key, "acme.")) {
            settings_set(&values, key, config_effective(key, arena), arena);
        }
    }
    parse_settings(&values, out, arena);
}

/* Stock clients that have pinned the cluster certificate request it by its own name. */
static bool cluster_certificate_covers(const char *domain)
{
    char fingerprint[FINGERPRINT_SIZE];
    char *pem = identity_presented(fingerprint);
    BIO *input = BIO_new_mem_buf(pem, -1);
    X509 *certificate = input != NULL ? PEM_read_bio_X509(input, NULL, NULL, NULL) : NULL;
    const bool covers = certificate != NULL && X509_check_host(certificate, domain, 0, 0, NULL) == 1;
    X509_free(certificate);
    BIO_free(input);
    free(pem);
    return covers;
}

static int check_domains(const struct acme_settings *settings, struct error *err)
{
    for (char **domain = settings->domains; *domain != NULL; domain++) {
        if (**domain == '*' && !settings->uses_dns) {
            return error_invalid(err, "config.acme.domain", "acme.domain: %s needs acme.challenge=DNS-01", *domain);
        }
        if (cluster_certificate_covers(*domain)) {
            return error_invalid(
                err, "config.acme.domain",
                "acme.domain: %s is a name of this server's own certificate, which pinned clients request "
                "by that name; use another domain",
                *domain);
        }
    }
    return STATUS_OK;
}

static int check_settings(const struct acme_settings *settings, struct error *err)
{
    if (settings->domains[0] == NULL) {
        return STATUS_OK;
    }
    const char *missing = !settings->agrees                                   ? "acme.agree_tos=true"
                          : *settings->email == '\0'                          ? "acme.email"
                          : settings->uses_dns && *settings->provider == '\0' ? "acme.provider for DNS-01"
                                                                              : NULL;
    if (missing != NULL) {
        return error_invalid(err, "config.acme.domain", "acme.domain needs %s", missing);
    }
    if ((*settings->eab_kid == '\0') != (*settings->eab_hmac == '\0')) {
        return error_invalid(err, "config.acme.eab.kid", "acme.eab.kid and acme.eab.hmac must be set together");
    }
    if (check_domains(settings, err) != STATUS_OK) {
        return (int)err->code;
    }
    return acme__check_lego(settings, err);
}

int acme__check_settings(const struct settings *values, struct error *err)
{
    struct acme_settings settings;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    parse_settings(values, &settings, &arena);
    return check_settings(&settings, err);
}
