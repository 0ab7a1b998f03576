/* The rules for the values of the `acme.*` keys, and for HTTP-01 challenges. Pure. */
#ifndef COVEY_SERVER_MODEL_ACME_RULES_H
#define COVEY_SERVER_MODEL_ACME_RULES_H

#include "proto/core/core.h"

#define ACME_LIST_SEPARATORS ", \t\r\n"

int acme_domains_check(const char *value, struct error *err);
int acme_email_check(const char *value, struct error *err);
int acme_resolvers_check(const char *value, struct error *err);
int acme_environment_check(const char *value, struct error *err);
/* Whether the text has 1 to 256 characters of the URL-safe Base64 alphabet, as tokens and thumbprints do. */
bool acme_token_valid(const char *text);

/* Splits a list at any of the separators. The result ends with NULL. */
char **acme_split(const char *list, const char *separators, struct arena *arena);
/* The NAME=VALUE lines of acme.provider.environment, without comments, `export` and quotes. Ends with NULL. */
char **acme_environment(const char *value, struct arena *arena);

#endif
