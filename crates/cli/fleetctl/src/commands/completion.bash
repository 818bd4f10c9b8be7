# shellcheck shell=bash

# Prints the kind of names that fits at the cursor. $1 is the word before it.
_fleetctl_kind() {
    local words=() word previous='' command
    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
        if [[ $word != [-=]* && ! $previous =~ ^(=|--namespace|--cluster|--endpoint|--allow)$ ]]; then
            words+=("$word")
        fi
        previous=$word
    done
    command=${words[0]-}
    case $command:$1 in
    *:--namespace) echo namespaces ;;
    *:--set | promote:promote) echo sets ;;
    *:--machine | status:-m | journal:-m | exec:-m | list-units:-m) echo machines ;;
    journal:-u | journal:--unit | journal:-[fexr]*) echo applications ;;
    *:--follow | *:--dry-run | *:--no-block | *:--full | *:--strict | *:-l | *:[!-]*)
        case $command:${words[1]-}:${#words[@]} in
        exec:*:1 | move:*:1 | scale:*:1) echo applications ;;
        move:*:2 | cordon:* | uncordon:* | drain:* | reboot:* | ssh:*:1) echo machines ;;
        stop:* | unload:* | destroy:* | load:* | start:*) echo units ;;
        cat:* | events:* | history:* | journal:* | list-unit*:* | reload:*) echo applications ;;
        restart:* | runs:* | status:* | top:* | undo:* | why:*) echo applications ;;
        volume:backup*:2 | volume:verify:2 | volume:list:*) echo applications ;;
        volume:restore:2 | volume:remove-backups:2 | volume:adopt:2) echo units ;;
        credential:set:2 | credential:delete:*) echo credentials ;;
        esac
        ;;
    esac
}

_fleetctl_units() {
    _fleetctl "$@"
    local kind option options=() name word=${COMP_LINE:0:${COMP_POINT:-0}}
    kind=$(_fleetctl_kind "$3")
    [[ $2 == -* || -z $kind ]] && return
    for option in namespace cluster endpoint; do
        [[ ${COMP_LINE-} =~ --${option}[\ =]+([^\ ]+)\  ]] && options+=("--$option=${BASH_REMATCH[1]/#\~/$HOME}")
    done
    # only load and start take files too
    [[ " ${COMP_WORDS[*]} " =~ \ (load|start)\  ]] || compopt +o default +o bashdefault 2>/dev/null
    # bash passes only what follows the last @
    word=${word##*[[:space:]]}
    [[ $word == *"$2" ]] || word=$2
    COMPREPLY=()
    # not with compgen -W, which would expand a name such as $(reboot)
    while read -r name; do
        [[ $name == "$word"* && $name =~ ^[[:alnum:]_.:@-]+$ ]] && COMPREPLY+=("${name#"${word%"$2"}"}")
    done < <(fleetctl "${options[@]}" completion bash --list "$kind" 2>/dev/null)
}
complete -F _fleetctl_units -o nosort -o bashdefault -o default fleetctl
