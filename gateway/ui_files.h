/* The web UI's files, which the build embeds in the gateway (ui/ui.cmake). */
#ifndef COVEY_GATEWAY_UI_FILES_H
#define COVEY_GATEWAY_UI_FILES_H

#include <stddef.h>

struct ui_file {
    const char *name; /* below /ui/; NULL ends the table */
    const char *content_type;
    const char *etag;
    const unsigned char *data;
    size_t size;
};

/* Empty if the build has COVEY_UI=OFF. */
extern const struct ui_file ui_files[];

#endif
