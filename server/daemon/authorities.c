/* When gRPC's core requests a client certificate, it lists its root certificates as the acceptable authorities. covey
 * relies on its trust store instead, and clients that honour the list (Go's do) would send no certificate. This file
 * therefore overrides the function through which gRPC passes the list to OpenSSL: the program's dynamic symbols take
 * precedence over those of libraries. */
#include <openssl/ssl.h>

void SSL_CTX_set_client_CA_list(SSL_CTX *ctx, STACK_OF(X509_NAME) * name_list)
{
    (void)ctx;
    sk_X509_NAME_pop_free(name_list, X509_NAME_free);
}
