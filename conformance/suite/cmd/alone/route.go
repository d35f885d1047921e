package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// hostAddress is from the range that RFC 5737 reserves for documentation.
var hostAddress = [4]byte{192, 0, 2, 1}

// addDefaultRoute gives the loopback device a second address and the default route, so that a program can find an address
// of its host. No packet can leave, because no other device is up.
func addDefaultRoute() error {
	devices, err := net.Interfaces()
	if err != nil {
		return fmt.Errorf("list the devices: %w", err)
	}
	var loopback uint32
	for _, device := range devices {
		if device.Flags&net.FlagLoopback != 0 {
			loopback = uint32(device.Index)
		} else if device.Flags&net.FlagUp != 0 {
			return fmt.Errorf("device %s is up, so this network is not private: use -network -route", device.Name)
		}
	}
	address := unix.IfAddrmsg{Family: unix.AF_INET, Prefixlen: 32, Index: loopback}
	if err := create(unix.RTM_NEWADDR, address, attribute(unix.IFA_LOCAL), hostAddress); err != nil {
		return fmt.Errorf("add an address to lo: %w", err)
	}
	route := unix.RtMsg{
		Family:   unix.AF_INET,
		Table:    unix.RT_TABLE_MAIN,
		Protocol: unix.RTPROT_BOOT,
		Scope:    unix.RT_SCOPE_LINK,
		Type:     unix.RTN_UNICAST,
	}
	err = create(unix.RTM_NEWROUTE, route, attribute(unix.RTA_OIF), loopback, attribute(unix.RTA_PREFSRC), hostAddress)
	if err != nil {
		return fmt.Errorf("add a default route over lo: %w", err)
	}
	return nil
}

// attribute is the header of a netlink attribute whose value has four bytes.
func attribute(kind uint16) unix.RtAttr {
	return unix.RtAttr{Len: unix.SizeofRtAttr + 4, Type: kind}
}

// create sends a netlink request that consists of the parts, and returns the kernel's verdict.
func create(kind uint16, parts ...any) error {
	header := unix.NlMsghdr{
		Len:   unix.SizeofNlMsghdr,
		Type:  kind,
		Flags: unix.NLM_F_REQUEST | unix.NLM_F_ACK | unix.NLM_F_CREATE | unix.NLM_F_EXCL,
	}
	for _, part := range parts {
		header.Len += uint32(binary.Size(part))
	}
	var request []byte
	for _, part := range append([]any{header}, parts...) {
		var err error
		if request, err = binary.Append(request, binary.NativeEndian, part); err != nil {
			return err
		}
	}
	socket, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	if err := unix.Sendto(socket, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return err
	}
	answer := make([]byte, 4096)
	size, err := unix.Read(socket, answer)
	if err != nil {
		return err
	}
	if size < unix.SizeofNlMsghdr+unix.SizeofNlMsgerr {
		return errors.New("the kernel's answer is too short")
	}
	if code := int32(binary.NativeEndian.Uint32(answer[unix.SizeofNlMsghdr:])); code != 0 {
		return syscall.Errno(-code)
	}
	return nil
}
