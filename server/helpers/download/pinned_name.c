/* A server can have a second certificate for a public name, which clients select by SNI. A client that has pinned the
 * server's own certificate must therefore not send a name that this certificate lacks. See download.h. */
#include "download.h"

#include <curl/curl.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <string.h>

static void omit_foreign_name(const SSL *connection, int where, int result)
{
    const char *name = SSL_get_servername(connection, TLSEXT_NAMETYPE_host_name);
    if ((where & SSL_CB_HANDSHAKE_START) == 0 || name == NULL) {
        return;
    }
    BIO *text = BIO_new_mem_buf(SSL_CTX_get_app_data(SSL_get_SSL_CTX(connection)), -1);
    X509 *pinned = text != NULL ? PEM_read_bio_X509(text, NULL, NULL, NULL) : NULL;
    if (pinned != NULL && X509_check_host(pinned, name, 0, 0, NULL) != 1) {
        SSL_set_tlsext_host_name((SSL *)connection, NULL);
    }
    X509_free(pinned);
    BIO_free(text);
}

static CURLcode prepare_context(CURL *curl, void *context, void *certificate)
{
    SSL_CTX_set_app_data(context, certificate);
    SSL_CTX_set_info_callback(context, omit_foreign_name);
    return CURLE_OK;
}

void download_request_pinned(void *curl, const char *certificate)
{
    curl_easy_setopt(curl, CURLOPT_SSL_CTX_FUNCTION, prepare_context);
    curl_easy_setopt(curl, CURLOPT_SSL_CTX_DATA, certificate);
}
