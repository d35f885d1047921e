#!/usr/bin/env bash
# The commands of etcdutl meet damaged files and wrong arguments.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1
mkdir 'the store'
fails etcdutl backup restore 'the store' --data-dir new
launch 2 sh -c "exec $(command_with 'backup follow')"
eventually says saved etcdutl backup get 'the store' a

etcdctl del a
advice=$(etcdutl backup restore-prefix 'the store' a --at 2)
in_shell "etcdutl backup restore-prefix 'the store' a $(grep -o -- '--timeline.*--apply' <<<"$advice")"
serves 1
stop 2 1

cp "$(db 1)" 'a copy'
cp "$(db 1)" 'a wreck'
overwrite 'a wreck' saved wrong
head -c 20000 'a copy' >'a part'
cp -r 'the store' 'a bad store'
find 'a bad store' -type f -size +1 -exec truncate --size -100 {} +

# The command that fails | the command in its advice | what that prints.
while IFS='|' read -r failing advised expected; do
    fails in_shell "etcdutl $failing"
    expect "$expected" follow "$advised"
done <<'END'
snapshot status 'a wreck'|verify|surgery salvage 'a wreck'
bbolt check 'a wreck'|verify|surgery salvage 'a wreck'
dump-db iterate-bucket 'a wreck' key|verify|surgery salvage 'a wreck'
dump-db iterate-bucket 'a copy' none|list-bucket|authUsers
bbolt compact 'a wreck' --output compacted|salvage|rows
snapshot status 'a part'|salvage|rows
backup restore 'the store' --data-dir new --at 999|backup list|imeline
backup restore 'the store' --data-dir new --timeline 9|backup list|imeline
backup restore 'the store' --data-dir new --base 2|backup list|imeline
backup restore 'a bad store' --data-dir new|backup verify|damaged
END
etcdutl bbolt check 'a wreck.salvaged'

advice=$(etcdutl bbolt surgery unseal 'a wreck' --output unsealed 2>&1)
expect 'is damaged' follow verify

damaged=$(grep -om1 '^page [0-9]*' <<<"$said")
advice=$(etcdutl bbolt surgery clear-page 'a copy' --pageId "${damaged#page }" --output cleared 2>&1 | grep 'not complete')
expect OK follow verify
