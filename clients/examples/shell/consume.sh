#!/usr/bin/env bash
# A member of a consumer group that needs only bash 4 and nc. It commits each record after it has processed it.
# Usage: consume.sh HOST PORT GROUP TOPIC
set -eu
export LC_ALL=C # sizes count bytes
group=$3

# process gets a record's address and its value. If it fails, the script exits, and the group delivers the record again.
process() {
	printf '%s %s\n' "$1" "$2"
}

# read_words reads a line into words. It sends PING while it waits, because nc notices a lost server only when it writes.
read_words() {
	local line='' part
	until IFS= read -r -t 5 part <&3; do
		(($? > 128)) || return 1
		line+=$part
		echo PING >&4
	done
	IFS=$' \r' read -r -a words <<<"$line$part"
}

# read_bytes reads a number of bytes into text. It leaves out zero bytes, which a variable cannot hold.
read_bytes() {
	local left=$1 part
	text=''
	while ((left > 0)); do
		IFS= read -r -d '' -n "$left" part <&3
		text+=$part
		left=$((left - ${#part} - 1))
	done
}

coproc nc "$1" "$2"
exec 3<&"${COPROC[0]}" 4>&"${COPROC[1]}"
trap '' PIPE # a write to nc fails after the connection has ended
trap 'echo QUIT 2>/dev/null >&4 || true' EXIT
echo "CONSUME $group $4" >&4

has_joined=false
while read_words; do
	case ${words[0]-} in
	MSG | HMSG) # MSG <address> <group> <size>, or HMSG <address> <group> <header size> <total size>
		header_size=0
		[[ ${words[0]} == MSG ]] || header_size=${words[3]}
		read_bytes "$header_size"
		read_bytes $((words[-1] - header_size))
		process "${words[1]}" "$text"
		echo "COMMIT $group ${words[1]}" >&4
		;;
	+OK) has_joined=true ;;
	-ERR) # after a rebalance, a commit may fail without harm
		echo "${words[*]}" >&2
		[[ $has_joined == true && ${words[*]} != *'not a member'* ]] || exit 1
		;;
	esac
done
echo 'the connection has ended' >&2
exit 1
