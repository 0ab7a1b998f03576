/* Secrets of browser logins, shared by the daemon and the gateway. Pure. */
#ifndef COVEY_CORE_LOGIN_SECRET_H
#define COVEY_CORE_LOGIN_SECRET_H

#include "cert.h"
#include "core.h"

/* The prefix makes browsers insist on Secure, on Path=/, and on the exact host. */
#define LOGIN_COOKIE "__Host-covey-login"
enum { LOGIN_SECRET_BYTES = 32 };

/* Computes the digest that identifies a secret in the database and, in place of a certificate's fingerprint, in calls.
 * Returns false if `secret` is NULL or not LOGIN_SECRET_BYTES in lower-case hexadecimal. */
bool login_secret_digest(const char *secret, char digest[FINGERPRINT_SIZE]);

#endif
