/* Some providers give one person two subjects: one in ID tokens, and one in access tokens. A browser login receives
 * both tokens in one response, which proves that they belong together. Labels never link identities. */
#ifndef COVEY_SERVER_SERVICES_ROLES_LINKS_H
#define COVEY_SERVER_SERVICES_ROLES_LINKS_H

#include "proto/rpc/account.h"
#include "storage/sql.h"

/* Stores and links both identities. Blocks until the live members know. */
int roles_link_subject(const struct account *account, const char *token_subject, struct error *err);

/* Links two stored users, unless one of them is linked already. Each gets the other's groups and block. */
int roles__link_users(struct sql *sql, const char *issuer, const char *subject, const char *other, struct error *err);
/* Sets *linked to the row that is linked to `row`, or to 0. */
int roles__linked_row(struct sql *sql, int64_t row, int64_t *linked, struct error *err);

#endif
