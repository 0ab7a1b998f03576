/* Between the files of this folder. */
#ifndef COVEY_SERVER_AUTH_CERTIFICATES_PRIVATE_H
#define COVEY_SERVER_AUTH_CERTIFICATES_PRIVATE_H

#include "server/core/operations/tokens.h"

#include "covey/v1/certificate.rpc.h"
#include "server/core/operations/operations.h"

enum certificate_type { CERTIFICATE_CLIENT = 1, CERTIFICATE_SERVER = 2, CERTIFICATE_METRICS = 3 };

enum certificate_type certificate_type_of(const char *name); /* 0 = unknown */
enum { CERTIFICATE_NAME_BYTES_MAX = 255 };
int certificate_name_check(const char *name, struct error *err);
const char *certificate_type_name(int64_t type);
/* Replaces the projects that a certificate is limited to; `Project not found` names none. */
int certificate_refuse_unrestricted(struct error *err); /* for projects without the restriction */
int certificate_set_projects(struct sql *sql, int64_t id, char *const *projects, size_t count, struct error *err);
void certificate_event(const char *action, const char *fingerprint, const struct caller *caller);
Api_Certificates_CreateCertificate certificate_create;
const struct op_kind *certificate_token_kind(void);

#endif
