// This file only marks the root of the module. The requirements are in the files VERSION.mod.
module releases

go 1.26.0
