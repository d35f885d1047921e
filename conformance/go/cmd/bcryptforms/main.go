// Command bcryptforms prints which changes of a hash x/crypto/bcrypt tolerates. Its output is
// crates/rpc/tests/testdata/bcrypt_forms.txt:
//
//	hash HASH PASSWORD   the hash to which the next lines refer
//	byte PLACE RANGES    the values of this byte with which the password matches
//	lengths RANGES       the lengths, of the hash with other bytes after it, with which the password matches
//	costs TEXT=COST...   the pairs of bytes that are read as a cost
package main

import (
	"fmt"
	"strings"

	"golang.org/x/crypto/bcrypt"
)

const (
	password      = "secret"
	saltAndDigest = "dWaqNDWlv3pxDz3SrdWtPOSlzt44wgNnMzr1A/7m0cAzKoBgr80Mq"
	tail          = "\n\r \x00\xff$.abcd"
)

func main() {
	for _, version := range []string{"$2a$", "$2$"} {
		hash := version + "04$" + saltAndDigest
		fmt.Println("hash", hash, password)
		for place := range len(hash) {
			changed := []byte(hash)
			fmt.Println("byte", place, ranges(256, func(value int) bool {
				changed[place] = byte(value)
				return matches(changed)
			}))
		}
		long := []byte(hash + tail)
		fmt.Println("lengths", ranges(len(long)+1, func(length int) bool { return matches(long[:length]) }))
		fmt.Println("costs", costs([]byte(hash), len(version)))
	}
}

func matches(hash []byte) bool {
	// A higher cost gives another digest, and would take up to days.
	if cost, err := bcrypt.Cost(hash); err == nil && cost > 9 {
		return false
	}
	return bcrypt.CompareHashAndPassword(hash, []byte(password)) == nil
}

// ranges lists the numbers below end that are accepted, like "0-3 7".
func ranges(end int, accepts func(int) bool) string {
	var found []string
	for number := 0; number < end; number++ {
		first := number
		for number < end && accepts(number) {
			number++
		}
		if number == first+1 {
			found = append(found, fmt.Sprint(first))
		} else if number > first {
			found = append(found, fmt.Sprintf("%d-%d", first, number-1))
		}
	}
	return strings.Join(found, " ")
}

func costs(hash []byte, place int) string {
	var found []string
	for pair := range 1 << 16 {
		hash[place], hash[place+1] = byte(pair>>8), byte(pair)
		if cost, err := bcrypt.Cost(hash); err == nil {
			found = append(found, fmt.Sprintf("%s=%d", hash[place:place+2], cost))
		}
	}
	return strings.Join(found, " ")
}
