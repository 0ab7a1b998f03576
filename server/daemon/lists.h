/* The common path of all lists of resources: filter, page_size, page_token and event_number (docs/reference/lists.md).
 *
 * A list's handler must finish on its thread. If its response has `urls`, the handler always fills them, and with
 * recursion also the objects, in the same order. server/core/base/list_window.h lets it read only one page. */
#ifndef COVEY_SERVER_DAEMON_LISTS_H
#define COVEY_SERVER_DAEMON_LISTS_H

/* Call it once, after all services are bound. Ends the process if the table of lists and the API definition differ. */
void lists_intercept(void);

#endif
