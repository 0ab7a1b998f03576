#compdef covey
# zsh completion for covey; the candidates come from the program's own command table.
_covey() {
    local -a found
    found=("${(@f)$("${words[1]}" __complete -- "${(@)words[2,CURRENT-1]}" "${words[CURRENT]}" 2>/dev/null)}")
    found=(${found:#})
    if [[ ${#found} -gt 0 && -z ${found:#*=} ]]; then # keys: no space, because the value follows
        compadd -S '' -- "${found[@]}"
    elif (( ${#found} )); then
        compadd -- "${found[@]}"
    else
        _files
    fi
}
if [ "$funcstack[1]" = _covey ]; then
    _covey "$@"
else
    compdef _covey covey
fi
