/* The certificate authority that an administrator has put into the state directory: server.ca, and its revocation list
 * ca.crl (both PEM). Changes to the files are noticed within a second. Thread: any; reads at most two small files. */
#ifndef COVEY_SERVER_BASE_AUTHORITY_H
#define COVEY_SERVER_BASE_AUTHORITY_H

#include "proto/core/core.h"

enum authority_verdict {
    AUTHORITY_NONE,    /* there is no authority, or the certificate is not cached */
    AUTHORITY_SIGNED,  /* signed by the authority, and valid now */
    AUTHORITY_REVOKED, /* revoked by the authority */
    AUTHORITY_FOREIGN, /* any other certificate, or the authority's files cannot be read */
};
/* If `pem` is NULL, only the cache of recent verdicts is used. */
enum authority_verdict authority_judge(const char *dir, const char *fingerprint, const char *pem);

#endif
