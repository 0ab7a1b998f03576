/* Whether a root or a custom volume has any data. The numbers travel between members. Pure. */
#ifndef COVEY_SERVER_MODEL_VOLUME_CONTENTS_H
#define COVEY_SERVER_MODEL_VOLUME_CONTENTS_H

/* Of instances and custom volumes. */
#define KEEP_LAST_CONTENTS_KEY "protection.keep_last_contents"

enum contents {
    CONTENTS_UNKNOWN = 0, /* the volume could not be read */
    CONTENTS_PRESENT = 1,
    CONTENTS_EMPTY = 2, /* a file system has nothing but directories, or a disk nothing but zeros */
};

#endif
