// Classifies files by their extension, to choose an icon.

const EXTENSIONS = {
  picture: "avif bmp gif heic ico jpeg jpg png svg tif tiff webp",
  video: "avi m4v mkv mov mp4 mpeg mpg webm wmv",
  sound: "aac aiff flac m4a mid mp3 ogg opus wav",
  text: "adoc doc docx epub log md odt pdf rst rtf tex txt",
  table: "csv db ods parquet sqlite tsv xls xlsx",
  archive: "7z bz2 deb gz iso jar lz4 rar rpm tar tgz whl xz zip zst",
  code: "c cfg conf cpp cs css go h html ini java js json kt lua php pl py rb rs sh sql swift toml ts xml yaml yml",
};

const kindByExtension = new Map(Object.entries(EXTENSIONS).flatMap(([kind, extensions]) => extensions.split(" ").map(extension => [extension, kind])));

/** Return the name of the entry's icon. */
export function fileKind({type, name}) {
  if (type === "directory") return "folder";
  return kindByExtension.get(name.slice(name.lastIndexOf(".") + 1).toLowerCase()) ?? "file";
}
