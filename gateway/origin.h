/* Which web origin a request comes from, decided by its headers. Pure; thread: any. */
#ifndef COVEY_GATEWAY_ORIGIN_H
#define COVEY_GATEWAY_ORIGIN_H

/* Values of the headers Origin, Sec-Fetch-Site and Host; NULL where a header is absent. */
struct origin_headers {
    const char *origin, *fetch_site, *host;
    bool tls; /* the connection uses TLS, so a Host without a port means 443 */
};

/* Whether a browser sent the request for a page of another origin. False for clients that are not browsers. */
bool origin_is_foreign(const struct origin_headers *headers);
/* Whether `allowed`, the value of core.https_allowed_origin, admits `origin` (NULL: the browser did not name it). */
bool origin_is_allowed(const char *origin, const char *allowed);

#endif
