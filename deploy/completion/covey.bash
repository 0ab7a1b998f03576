# bash completion for covey; the candidates come from the program's own command table.
_covey() {
    local current=${COMP_WORDS[COMP_CWORD]} typed word index before='' line=()
    local words=("${COMP_WORDS[@]:1:COMP_CWORD-1}")
    if [[ $COMP_WORDBREAKS == *=* ]]; then # bash splits key=value into three words
        [[ $current != = ]] || { words+=(=) current=''; }
        index=$((${#words[@]} - 1))
        if ((index > 0)) && [[ ${words[index]} == = ]]; then
            before=${words[index - 1]}=
            words=("${words[@]:0:index-1}")
        fi
    fi
    typed=$before$current
    mapfile -t line < <("${COMP_WORDS[0]}" __complete -- "${words[@]}" "$typed" 2>/dev/null)
    COMPREPLY=()
    for word in "${line[@]}"; do
        COMPREPLY+=("${word#"$before"}")
    done
    [[ ${#line[@]} != 1 || ${line[0]} != *= ]] || compopt -o nospace 2>/dev/null
}
complete -o default -F _covey covey
