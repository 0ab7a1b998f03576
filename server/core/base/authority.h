/* A certificate authority that an administrator has put into the state directory: server.ca, with the list of what it has revoked, ca.crl (both PEM). Changed
 * files are noticed within a second. Thread: any; at most reads two small files. */
#ifndef COVEY_SERVER_BASE_AUTHORITY_H
#define COVEY_SERVER_BASE_AUTHORITY_H

#include "proto/core/core.h"

enum authority_verdict {
    AUTHORITY_NONE,    /* there is no authority, or the certificate is not known */
    AUTHORITY_SIGNED,  /* by it, and valid today */
    AUTHORITY_REVOKED, /* by it */
    AUTHORITY_FOREIGN, /* everything else, also when the authority's files cannot be read */
};
/* pem NULL: only what was judged lately is known. */
enum authority_verdict authority_judge(const char *dir, const char *fingerprint, const char *pem);

#endif
