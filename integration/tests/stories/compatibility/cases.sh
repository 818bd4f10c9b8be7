# The commands of a generated case: ". cases.sh SET UNIT FILE LINE... && COMMAND". Each command fails
# if fleetctl refuses the case, and otherwise prints the unit.
set=$1 unit=$2 file=$1/$3
shift 3
# A case may ship the directories above its own, as with Project=../.., so those hold no other case.
mkdir -p $set.project/deploy && cd $set.project/deploy || return
mkdir -p $set/credentials $set/static
touch $set/web.toml $set/static/index.html
printf '%s\n' "$@" | sed "s/FIRST/$FIRST/" >$file
clean_up() { trap "fleetctl destroy $* >/dev/null 2>&1" EXIT; }

# Leaves out what each cluster chooses for itself, and the dependencies on fleetd's own services.
stable() { sed -E 's/^(CredentialVersion=.*):.*/\1/; s/(PORT\w*=)2[0-9]{4}/\1/g; /^(Wants|Requisite|After)=fleet/d'; }

submit() { clean_up $unit ${file#*/}; fleetctl submit $set/$unit >&2 && fleetctl cat $unit | stable; }

load() {
    clean_up $unit ${file#*/}
    fleetctl uncordon $FIRST >&2
    fleetctl load $set/$unit >&2 && systemctl cat $unit | stable
}

with_variable() {
    echo 'VALUE={{value}}' >$set/credentials/$set.env
    printf 'value=%s\n' "$1" >$set.vars
    shift
    fleetctl "$@" --var-file $set.vars $set >&2
}

check() { with_variable "$1" check; }

# The second value is that of the next deployment. The unit does not start: its stop may take minutes.
apply() {
    clean_up --set $set
    fleetctl cordon $FIRST $SECOND >&2
    with_variable "$1" apply --no-block "${@:3}" && fleetctl cat $unit | stable || return
    with_variable "$2" apply --dry-run || [ $? = 2 ]
}
