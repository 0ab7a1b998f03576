/* Shared by the files of this directory. Unless noted, a function may block and its results live in the arena. */
#ifndef COVEY_SERVER_SERVICES_ACME_ACME_H
#define COVEY_SERVER_SERVICES_ACME_ACME_H

#include "covey/internal/v1/acme.rpc.h"
#include "covey/v1/acme.rpc.h"
#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

enum {
    ACME_ORDER_MS = 15 * 60 * 1000,
    ACME_PROPAGATION_MS = 60 * 60 * 1000, /* in addition for each domain: lego waits this long for slow DNS providers */
};

/* ---- settings.c ---- */
struct acme_settings { /* no text is NULL */
    char **domains;    /* in lower case; ends with NULL, and is empty if ACME is off */
    const char *email, *ca_url, *ca_cert, *http_address, *provider, *environment, *resolvers, *eab_kid, *eab_hmac;
    bool agrees, uses_dns, checks_propagation;
    const char *owner, *subject, *digest; /* as in the table */
};
/* The values that are in effect on this member. Never blocks. */
void acme__settings(struct acme_settings *out, struct arena *arena);
int acme__check_settings(const struct settings *values, struct error *err);

/* ---- store.c ---- */
struct acme_row { /* the columns of the table; no text is NULL */
    const char *account_owner, *account_key, *account, *certificate, *key, *subject, *order_settings, *error;
    int64_t order_ns, failures;
};
int acme__load(struct acme_row *row, struct arena *arena, struct error *err);
int acme__store(const struct acme_row *row, struct error *err);
/* Unix time of the next order; it may have passed. Pure. */
int64_t acme__next_order_s(const struct acme_row *row, const struct acme_settings *settings);

/* ---- account.c ---- */
int acme__create_key(const char **key_pem, struct arena *arena, struct error *err);
int acme__import_key(const char *pem, const char **key_pem, struct arena *arena, struct error *err);
int acme__thumbprint(const char *key_pem, const char **thumbprint, struct arena *arena, struct error *err);
/* The signed request to `url` for a new account with the settings' external account binding. */
int acme__sign_registration(const struct acme_settings *settings, const char *key_pem, const char *url,
                            const char *nonce, const char **message, struct arena *arena, struct error *err);

/* ---- binding.c ---- */
/* Registers the row's key with the settings' external account binding, and sets the row's account. */
int acme__register_bound(const struct acme_settings *settings, struct acme_row *row, struct arena *arena,
                         struct error *err);

/* ---- lego.c ---- */
int acme__check_lego(const struct acme_settings *settings, struct error *err);
/* lego 5 registers only a key of its own, so this sets the row's account and its key. With lego 4, it does nothing. */
int acme__register(const struct acme_settings *settings, struct acme_row *row, struct arena *arena, struct error *err);
/* Sets the row's account once it is registered, and after a success its certificate and key. */
int acme__run_lego(const struct acme_settings *settings, struct acme_row *row, struct arena *arena, struct error *err);

/* ---- delivery.c ---- */
/* Tells the members to answer challenges, or with an empty thumbprint to stop. Returns "", or which members could not
 * open the HTTP port. */
const char *acme__serve_challenges(const char *thumbprint, const char *address, struct arena *arena);
/* Sends the certificate to the online members that have not received it from this leader. Returns "", or which members
 * could not install it. */
const char *acme__deliver(const struct acme_row *row, struct arena *arena);
/* Whether an online member may lack the certificate. Never blocks. */
bool acme__delivery_due(void);

/* ---- order.c ---- */
void acme__schedule(void);
void acme__settings_changed(void); /* never blocks */
Api_Acme_GetAcmeState acme__get_state;
Api_Acme_RenewAcmeCertificate acme__renew;

/* ---- member.c ---- */
void acme__load_certificate(void);
void acme__remove_certificate(void);
Internal_AcmeMembers_InstallCertificate acme__install_certificate;
Internal_AcmeMembers_ServeChallenges acme__set_challenges;
Api_Acme_AnswerAcmeChallenge acme__answer_challenge;

#endif
