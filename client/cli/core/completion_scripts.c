/* The files of deploy/completion, which `covey completion SHELL` prints. */
#include "complete.h"

#include <stdcountof.h>

// clang-format off
static const unsigned char bash[] = {
#embed "../../../deploy/completion/covey.bash" suffix(, 0)
};
static const unsigned char fish[] = {
#embed "../../../deploy/completion/covey.fish" suffix(, 0)
};
static const unsigned char zsh[] = {
#embed "../../../deploy/completion/covey.zsh" suffix(, 0)
};
// clang-format on

const struct completion_script completion_scripts[] = {
    {"bash", (const char *)bash}, {"fish", (const char *)fish}, {"zsh", (const char *)zsh}};
const size_t completion_script_count = countof(completion_scripts);
