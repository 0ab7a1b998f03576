/* See lost_advice.h. */
#include "lost_advice.h"

#include "server/core/base/advice.h"
#include "server/model/keys/project_name.h"

/* For a machine, the export comes first: it needs no agent, and a second run of the guest can do harm. */
struct lost_advice lost_advice_for_instance(const char *project, const char *name, bool is_machine, struct arena *arena)
{
    const char *option = project_option(project, arena);
    const char *pull = arena_printf(arena, "\"covey file pull %s/PATH .%s\"", name, option);
    if (!is_machine) {
        return (struct lost_advice){.command = pull, .details = ""};
    }
    return (struct lost_advice){
        .command = arena_printf(arena, "\"covey export %s %s.tar.gz%s\"", name, name, option),
        .details = arena_printf(arena,
                                " An export has the disks as raw images. For single files of a guest with an agent, "
                                "run \"covey start %s%s\" once its member is not evacuated, %s when it has booted, "
                                "and \"covey stop %s%s\". That runs the guest's services a second time, with any "
                                "address that is set inside it.",
                                name, option, pull, name, option)};
}

const char *lost_advice_for_volume(const char *pool, const char *name, const char *option, bool has_files,
                                   struct arena *arena)
{
    const char *word = advice_word(pool, arena);
    return has_files
               ? arena_printf(arena, "\"covey storage volume file pull %s %s/PATH .%s\"", word, name, option)
               : arena_printf(arena, "\"covey storage volume export %s %s %s.tar.gz%s\"", word, name, name, option);
}
