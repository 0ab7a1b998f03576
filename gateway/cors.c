/* CORS: adds the headers that core.https_allowed_* configure to responses, and refuses requests from other origins,
 * which would act with the browser's client certificate. */
#include "header.h"
#include "origin.h"
#include "settings.h"

bool cors_is_cross_origin(const struct request *r)
{
    const struct origin_headers headers = {.origin = request_header(r, "Origin"),
                                           .fetch_site = request_header(r, "Sec-Fetch-Site"),
                                           .host = request_header(r, "Host"),
                                           .tls = r->peer->tls};
    return origin_is_foreign(&headers);
}

bool cors_refuse(struct request *r)
{
    if (!cors_is_cross_origin(r) || origin_is_allowed(request_header(r, "Origin"), r->settings->origin))
        return false;
    if (r->settings->known)
        answer_error(r, 403, "Cross-origin request refused: core.https_allowed_origin does not allow its origin");
    else
        answer_error(r, 503, "Cross-origin request refused: core.https_allowed_origin cannot be read at the moment");
    return true;
}

bool cors_applies(const struct request *r)
{
    return r->peer->kind != PEER_GUEST && (!str_empty(request_header(r, "Origin")) || cors_is_cross_origin(r));
}

void cors_headers(const struct request *r, struct MHD_Response *response)
{
    const struct gateway_settings *cors = r->settings;
    if (!r->cors)
        return;
    header_add(response, "Access-Control-Allow-Origin", cors->origin);
    header_add(response, "Access-Control-Allow-Methods", cors->methods);
    header_add(response, "Access-Control-Allow-Headers", cors->headers);
    header_add(response, "Access-Control-Allow-Credentials", cors->credentials ? "true" : NULL);
}
