/* See lost_advice.h. */
#include "lost_advice.h"

/* For a machine, the export comes first: it needs no agent, and a second run of the guest can do harm. */
struct lost_advice lost_advice_for_instance(const char *project, const char *name, bool is_machine, struct arena *arena)
{
    Advice *pull = ACTION(arena, FILE_PULL, .project = project, .instance = name);
    if (!is_machine) {
        return (struct lost_advice){.command = pull};
    }
    return (struct lost_advice){
        .command = ACTION(arena, EXPORT, .project = project, .instance = name),
        .details = advise(arena,
                          "An export has the disks as raw images. For single files of a guest with an agent, run %p "
                          "once its member is not evacuated, %p when it has booted, and %p. That runs the guest's "
                          "services a second time, with any address that is set inside it.",
                          ACTION(arena, START, .project = project, .instance = name), pull,
                          ACTION(arena, STOP, .project = project, .instance = name))};
}

Advice *lost_advice_for_volume(const char *project, const char *pool, const char *name, bool has_files,
                               struct arena *arena)
{
    return has_files ? ACTION(arena, VOLUME_FILE_PULL, .project = project, .pool = pool, .volume = name)
                     : ACTION(arena, VOLUME_EXPORT, .project = project, .pool = pool, .volume = name);
}
