/* The extension that an archive's file name should have. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_IMAGES_ARCHIVE_EXTENSION_H
#define COVEY_SERVER_AGENT_IMAGES_ARCHIVE_EXTENSION_H

/* Returns a static text such as ".tar.gz", by the file's first bytes, or NULL for an unknown format. */
const char *archive_extension(int fd);

#endif
